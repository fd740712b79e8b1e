import { isAbsolute, posix, relative, resolve } from "node:path"
import { Failure } from "@lockstep/operator/text"
import { readFiles, sortedFiles } from "../bundle/file-set.ts"
import { managesServers } from "../manifest/existing-cluster.ts"
import { withGateway } from "../manifest/gateway.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { archiveOf, compressEntries } from "./archive.ts"
import { backupScheduleOf } from "./backup-schedule.ts"
import {
  GENERATED_NOTICE,
  modeOf,
  placeFilesInFolder,
  type RenderedFile,
  type RenderPaths,
  type RenderResult,
  withSlashes,
} from "./files.ts"
import { activateScript, type HostPlan, installScript } from "./host-scripts.ts"
import {
  backupUnit,
  gatewayUnit,
  type HostPaths,
  replicaUnit,
  serverUnit,
  truncationUnit,
  type Unit,
  USERS,
} from "./units.ts"

/**
 * Renders one archive per host, with the release, that host's units and keys, and an install script. Also
 * writes the files unpacked, as they will lie on the hosts.
 */
export function render(
  manifest: Manifest,
  { out, root, release, truncationHost }: RenderPaths,
): RenderResult {
  const paths = hostPathsOf(manifest, { out, root, release })
  const hosts = [...unitsByHost(manifest, paths, truncationHost)]
  const [top, releaseFiles] = [`lockstep-${manifest.group}`, readFiles(release.folder)]
  const common = compressEntries([
    { path: `${top}/`, mode: 0o700 },
    ...sortedFiles(releaseFiles).map(([path, bytes]) => ({
      path: `${top}/releases/${release.id}/${path}`,
      mode: 0o644,
      bytes,
    })),
  ])
  const archives = hosts.map(([host, units]): RenderedFile => {
    const plan = { group: manifest.group, host, out: paths.out, release, units }
    return { path: `${host}.tar.gz`, text: "", bytes: archiveOf(common, compressHostFiles(top, plan)) }
  })
  const folders = Map.groupBy(
    hosts.flatMap(([, units]) => units),
    ({ folder }) => folder,
  )
  const unpacked = [...folders].flatMap(([folder, units]) =>
    placeFilesInFolder(folder, [...units.flatMap(({ files }) => files), usersFile(units)]),
  )
  const next = `Release ${release.id} will be installed in ${paths.out} on the hosts. The archives contain secret keys.
Next, copy each host's archive to that host, and run there as root: tar -xzf <archive> && sh ${top}/install
Then, on this machine: lockstep apply
To replace running code instead: lockstep upgrade --restart 'ssh {host} ${top}-activate {replica} {release}'`
  return {
    files: [...unpacked, ...archives],
    permanentFolders: new Map([[`releases/${release.id}`, releaseFiles]]),
    ignored: ["/*.tar.gz", "/releases/"],
    next,
  }
}

/** Returns the paths on the hosts, which run Linux even if this machine does not. */
function hostPathsOf({ folder }: Manifest, { out, root: given, release }: RenderPaths): HostPaths {
  const [root, below] = [given.startsWith("/") ? posix.resolve(given) : resolve(given), relative(folder, out)]
  if (!root.startsWith("/") || isAbsolute(below))
    throw new Failure(
      "usage",
      `${isAbsolute(below) ? out : root} is a Windows path, which the Linux hosts cannot have. Nothing was changed.`,
      "name the hosts' folder, as in --root /opt/bank, and keep --out on the manifest's drive",
    )
  const paths = { root, out: posix.resolve(root, withSlashes(below)), releaseId: release.id }
  if (/[\p{Cc}\\]/u.test(root + paths.out))
    throw new Failure(
      "usage",
      `the path ${JSON.stringify(paths.out)} cannot be used in a systemd unit. Nothing was changed.`,
      "use --root or --out to choose a path without control characters and backslashes",
    )
  return paths
}

function unitsByHost(
  manifest: Manifest,
  paths: HostPaths,
  truncationHost = manifest.replicas[0]?.host ?? "",
): ReadonlyMap<string, ReadonlyArray<Unit>> {
  const servers = managesServers(manifest) ? manifest.log.servers : []
  const hosts = new Set([...servers, ...manifest.replicas].map(({ host }) => host))
  const trusted = truncationHost.toLowerCase()
  if (!hosts.has(trusted))
    throw new Failure(
      "usage",
      `--truncation-host ${truncationHost} runs no server or replica of the manifest. Nothing was changed.`,
      `choose one of ${[...hosts].join(", ")}`,
    )
  const [served, schedule] = [withGateway(manifest), backupScheduleOf(manifest)]
  const unitsOn = (host: string): ReadonlyArray<Unit> => [
    ...servers.filter((one) => one.host === host).map((one) => serverUnit(manifest, one, paths)),
    ...manifest.replicas.filter((one) => one.host === host).map((one) => replicaUnit(manifest, one, paths)),
    ...(host === trusted ? [truncationUnit(manifest, paths)] : []),
    ...(host === trusted && schedule ? [backupUnit(manifest, schedule, paths)] : []),
    ...(served?.gateway.hosts.includes(host) ? [gatewayUnit(served, host, paths)] : []),
  ]
  return new Map([...hosts, ...(served?.gateway.hosts ?? [])].map((host) => [host, unitsOn(host)]))
}

function usersFile(units: ReadonlyArray<Unit>): RenderedFile {
  const users = new Set([...Object.values(USERS), ...units.map(({ user }) => user)])
  return {
    path: "users.conf",
    text: [GENERATED_NOTICE, ...[...users].map((user) => `u ${user} -`), ""].join("\n"),
  }
}

/** The install script comes last, so that a truncated archive lacks it. */
function compressHostFiles(top: string, plan: HostPlan): Buffer {
  const users = usersFile(plan.units)
  const texts = new Map([
    ...plan.units.flatMap(({ folder, files }) =>
      files.map(({ path, text }) => [`${folder}/${path}`, text] as const),
    ),
    [users.path, users.text],
    ["activate", activateScript(plan)],
    ["install", installScript(plan)],
  ])
  return compressEntries(
    [...texts].map(([path, text]) => ({
      path: `${top}/${path}`,
      mode: path === "install" ? 0o755 : modeOf(path),
      bytes: Buffer.from(text),
    })),
  )
}
