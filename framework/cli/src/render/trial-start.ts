import { spawnSync } from "node:child_process"
import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join, resolve } from "node:path"
import { Failure } from "@lockstep/operator/text"
import { readFiles, writeFiles } from "../bundle/file-set.ts"
import { type Release, RELEASE_PATHS } from "../bundle/release.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { printStderr } from "../subcommand.ts"
import { replicaEnvironment } from "./replica.ts"

const START_S_MAX = 60

/**
 * Throws a `Failure` unless the replica program starts with the manifest's variables, in a copy of the release that is
 * far from the project's packages. Its actors module ends the process, so it connects to nothing.
 */
export function checkReplicaStarts(manifest: Manifest, release: Release): void {
  if ((manifest.env ?? manifest.secrets ?? manifest.telemetry) === undefined) return
  const cwd = mkdtempSync(join(tmpdir(), "lockstep-release-"))
  try {
    const [module, key] = [join(cwd, "trial.mjs"), resolve(manifest.folder, manifest.keys, "trial.key")]
    writeFiles(cwd, readFiles(release.folder))
    writeFileSync(module, "await new Promise(setImmediate); process.exit(0)") // warnings are printed a tick later
    const own = { name: "trial", module, data: cwd, key, ca: "" }
    const { status, signal, error, stdout, stderr } = spawnSync(
      process.execPath,
      [RELEASE_PATHS.replicaProgram],
      {
        cwd,
        env: { ...replicaEnvironment(withoutHostsFiles(manifest), own), NODE_DISABLE_COMPILE_CACHE: "1" },
        encoding: "utf8",
        timeout: 1000 * START_S_MAX,
        killSignal: "SIGKILL",
      },
    )
    // The SDK goes on without a misspelt exporter or a missing file.
    for (const line of stderr.split("\n").filter((one) => one.includes("OpenTelemetry")))
      printStderr(`Warning: ${line.replace(/^.*Warning: /, "").replaceAll(cwd, "<release>")}`)
    if (status === 0) return
    const problem = error?.message ?? (problemIn(stdout, stderr) || `it ends with ${signal ?? status}`)
    throw new Failure(
      "usage",
      `${manifest.placeOf("env")}: a replica cannot start with these variables: ${problem.replaceAll(cwd, "<release>")}\nNothing was rendered.`,
      "correct the variable; a file outside the release needs its full path on the hosts",
    )
  } finally {
    rmSync(cwd, { recursive: true, force: true })
  }
}

/** Leaves out the settings of Node and OpenTelemetry that name a file which only the hosts may have. */
function withoutHostsFiles(manifest: Manifest): Manifest {
  const checked = Object.entries(manifest.env ?? {}).filter(([name, value]) => {
    if (!/^(NODE_OPTIONS|OTEL_\w+_(FILE|CERTIFICATE|KEY))$/.test(name)) return true
    const absent = value.match(/(?<=^|[\s="]|file:\/\/)\/[^\s"]+/g)?.find((path) => !existsSync(path))
    if (absent !== undefined)
      printStderr(
        `Warning: ${name} was not checked, because this machine lacks ${absent}. Each replica's host or image needs it.`,
      )
    return absent === undefined
  })
  return { ...manifest, env: Object.fromEntries(checked) }
}

/** Returns the error of the replica's `failed` event, or else that of Node. */
function problemIn(stdout: string, stderr: string): string {
  const failed = /"event":"failed","error":(".*")\}$/m.exec(stdout)?.[1]
  if (failed !== undefined) return String(JSON.parse(failed))
  return /^(FATAL |\w*)Error\b.*/im.exec(stderr)?.[0] ?? stderr.trim()
}
