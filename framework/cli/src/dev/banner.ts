import { relative, sep } from "node:path"
import type { ExampleCall } from "./example-call.ts"
import type { DevStateFolder } from "./folder.ts"
import type { GroupRequirements } from "./probe.ts"
import { LAST_WORKING_BUNDLE_FILE } from "./reloader.ts"
import type { DebuggerSettings, DevReplicas } from "./replicas.ts"

interface Banner {
  readonly replicas: DevReplicas
  readonly page: string
  readonly gateway: string
  readonly traces: string
  readonly debug: DebuggerSettings | undefined
  readonly folder: DevStateFolder
  readonly needs: GroupRequirements
}

/** Returns the text that `lockstep dev` prints on stdout. Programs parse it, so its lines keep their form. */
export function formatBanner({ replicas, page, gateway, traces, debug, folder, needs }: Banner): string {
  const module = `./${relative(".", folder.path(LAST_WORKING_BUNDLE_FILE)).replaceAll(sep, "/")}`
  return [
    formatGroups(replicas),
    `servers  ${replicas.servers}`,
    `page     ${page}`,
    `gateway  ${gateway}`,
    `traces   ${traces}`,
    ...(debug === undefined ? [] : [`debugger 127.0.0.1:${debug.port}`]),
    `state    ${relative(".", folder.root)}`,
    "",
    `  import { connect } from "lockstep"`,
    `  import { ${needs.exported.join(", ") || "actors"} } from ${JSON.stringify(module)}`,
    `  const client = await connect({ servers: "${replicas.servers}" })`,
    "",
    `  ${formatCurl(gateway, needs.example)}`,
    "",
  ].join("\n")
}

/** Returns one line for each group. With several groups, each line also lists the classes. */
export function formatGroups({ groups, names }: DevReplicas): string {
  return groups
    .map(
      ({ group, mode, classes }) =>
        `group    ${group}: ${mode} on ${names.length} replicas${groups.length > 1 ? `, for ${classes.join(", ")}` : ""}`,
    )
    .join("\n")
}

function formatCurl(gateway: string, call: ExampleCall | undefined): string {
  if (call === undefined) return `curl ${gateway}/openapi.json`
  const url = `${gateway}/actors/${escapeSegment(call.type)}/example/${escapeSegment(call.method)}`
  if (call.args.length === 0) return call.kind === "query" ? `curl ${url}` : `curl -X POST ${url}`
  // Double quotes mean the same in the shells of all platforms. The arguments hold no quotes.
  return `curl ${url} -H "Content-Type: application/json" -d "${JSON.stringify(call.args)}"`
}

/** Escapes a name for a URL, and with it every character that a shell would interpret. */
function escapeSegment(name: string): string {
  return encodeURIComponent(name).replaceAll(/[!'()*~]/g, (one) => `%${one.charCodeAt(0).toString(16)}`)
}
