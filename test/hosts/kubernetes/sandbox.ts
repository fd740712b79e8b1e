import { execFileSync } from "node:child_process"
import { existsSync, mkdtempSync, readdirSync, readFileSync } from "node:fs"
import { join } from "node:path"
import type { ContainerSpec, Pod } from "./api.ts"
import { type ImageConfig, LAB } from "./layout.ts"

export interface PodNetwork {
  readonly namespace: string
  readonly address: string
}

/** The resources that the containers of a pod share. */
export interface Place {
  readonly pod: Pod
  readonly network: PodNetwork
  readonly folders: ReadonlyMap<string, string>
}

export interface Sandbox {
  /** A command that runs its arguments in the container. */
  readonly prefix: ReadonlyArray<string>
  /** The container's main process. */
  readonly command: ReadonlyArray<string>
}

/** Stands for the chart's sidecar. Its arguments are `-pid FILE`, and `-config FILE` for each watched file. */
const RELOADER = `pid=$2; shift 2
sum() { for file; do [ "$file" = -config ] || cat "$file"; done | cksum; }
seen=$(sum "$@")
while sleep 1; do now=$(sum "$@"); [ "$now" = "$seen" ] || kill -HUP "$(cat "$pid")"; seen=$now; done`

/** The chart's images consist of this machine's programs. */
const CHART_ENTRYPOINTS: Readonly<Record<string, ReadonlyArray<string>>> = {
  nats: ["nats-server"],
  "natsio/nats-server-config-reloader": ["sh", "-c", RELOADER, "reloader"],
}

/**
 * Describes a container as a bwrap command, with the image's files, the pod's mounts, network and user, and
 * this machine's /usr. Throws if the image has not been pushed, or if a mounted file does not exist.
 */
export function sandboxOf(spec: ContainerSpec, place: Place): Sandbox {
  const { config, files } = imageOf(spec.image)
  const env = { ...config.env, ...environmentOf(spec, place.pod), PATH: "/opt/bin:/usr/bin:/bin" }
  const user = place.pod.spec.securityContext.runAsUser ?? 0
  const mounts = [
    ...["/usr", "/bin", "/lib", "/lib64", "/etc/alternatives"].map((path) => ["--ro-bind-try", path, path]),
    ["--ro-bind", process.execPath, "/opt/bin/node"],
    ["--ro-bind", LAB.natsServer, "/opt/bin/nats-server"],
    ["--ro-bind", LAB.hosts, "/etc/hosts"],
    ...files.map(([source, target]) => ["--ro-bind", source, target]),
    ...spec.volumeMounts.map((mount) => bindingOf(mount, place, env)),
  ]
  const prefix = [
    ["nsenter", `--net=/run/netns/${place.network.namespace}`, "bwrap", "--dev", "/dev", "--proc", "/proc"],
    // bwrap would create the parents of a mount point for root only
    ...mounts.flatMap((mount) => [["--dir", join(mount[2] ?? "", "..")], mount]),
    spec.securityContext?.readOnlyRootFilesystem ? ["--remount-ro", "/"] : [],
    ["--chdir", spec.workingDir ?? config.workingDir, "--clearenv"],
    ...Object.entries(env).map(([name, value]) => ["--setenv", name, value]),
    ["setpriv", `--reuid=${user}`, `--regid=${user}`, "--clear-groups", "--no-new-privs"],
  ].flat()
  const args = spec.args ?? (spec.command === undefined ? config.cmd : [])
  return {
    prefix,
    command: [...(spec.command?.map(expand(env)) ?? config.entrypoint), ...args.map(expand(env))],
  }
}

function imageOf(name: string): { config: ImageConfig; files: ReadonlyArray<readonly [string, string]> } {
  const entrypoint = CHART_ENTRYPOINTS[name.replace(/:[^/]*$/, "")]
  if (entrypoint !== undefined)
    return { config: { workingDir: "/", env: {}, entrypoint, cmd: [] }, files: [] }
  const folder = LAB.image("pushed", name)
  if (!existsSync(folder)) throw new Error(`Image ${name} has not been pushed.`)
  return {
    config: JSON.parse(readFileSync(join(folder, "config.json"), "utf8")),
    files: readdirSync(join(folder, "root")).map((entry) => [join(folder, "root", entry), `/${entry}`]),
  }
}

function environmentOf({ env = [] }: ContainerSpec, { metadata }: Pod): Record<string, string> {
  const values: Record<string, string> = {}
  const fieldOf = (path: string) =>
    path === "metadata.name" ? metadata.name : metadata.labels?.[/\['(.+)'\]/.exec(path)?.[1] ?? ""]
  for (const { name, value = "", valueFrom } of env)
    values[name] = valueFrom ? (fieldOf(valueFrom.fieldRef.fieldPath) ?? "") : expand(values)(value)
  return values
}

/** Replaces `$(NAME)` and `$$` as Kubernetes does. */
function expand(env: Readonly<Record<string, string>>): (text: string) => string {
  return (text) =>
    text.replaceAll(/\$\$|\$\((\w+)\)/g, (all, name?: string) =>
      name === undefined ? "$" : (env[name] ?? all),
    )
}

function bindingOf(
  { name, mountPath, subPath, subPathExpr }: ContainerSpec["volumeMounts"][number],
  { pod, folders }: Place,
  env: Readonly<Record<string, string>>,
): ReadonlyArray<string> {
  const [folder = "", file] = [folders.get(name), subPath ?? (subPathExpr && expand(env)(subPathExpr))]
  const { secret, configMap } = pod.spec.volumes.find((volume) => volume.name === name) ?? {}
  if (file === undefined) return [(secret ?? configMap) ? "--ro-bind" : "--bind", folder, mountPath]
  // as in a cluster, a file that is mounted by its subPath keeps its contents until the container restarts
  const copy = join(mkdtempSync(join(LAB.pod(pod.metadata.uid), "subpath-")), file)
  execFileSync("cp", ["-p", join(folder, file), copy], { stdio: "pipe" })
  return ["--ro-bind", copy, mountPath]
}
