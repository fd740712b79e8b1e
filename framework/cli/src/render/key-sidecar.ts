import { CONTAINER_PATHS } from "./image.ts"
import { HARDENED_CONTAINER_SPEC, POD_INDEX_ENV_SOURCE } from "./pods.ts"

// The replicas share one pod template, and so one Secret. With all its keys, a replica could vote as the others. A
// mount with `subPath` would select its own files, but Kubernetes never updates such a mount.

const ALL_KEYS = "/etc/lockstep-all"

/** The volume that holds only the pod's own files. */
export const OWN_KEYS_VOLUME = { name: "own-keys", emptyDir: { medium: "Memory" } }
export const OWN_KEYS_MOUNT = { name: OWN_KEYS_VOLUME.name, mountPath: CONTAINER_PATHS.keys }

/** The arguments are pairs of a source and a target. A file that has left the Secret keeps its last copy. */
const COPY_PROGRAM = `const fs = require("node:fs")
const paths = process.argv.slice(1)
function copy() {
  for (let i = 0; i < paths.length; i += 2) {
    const [source, target] = paths.slice(i)
    if (fs.existsSync(target) && (!fs.existsSync(source) || fs.readFileSync(source).equals(fs.readFileSync(target)))) continue
    fs.writeFileSync(target + ".new", fs.readFileSync(source), { mode: 0o600 })
    fs.renameSync(target + ".new", target)
  }
}
copy()
setInterval(copy, 1000)
process.on("SIGTERM", () => process.exit())`

/**
 * Returns the sidecar that keeps a replica's `files` current. Their names lose the replica's name `own`. The replica
 * starts once the last file is there.
 */
export function keySidecar(
  files: ReadonlyArray<string>,
  { image, own }: Record<"image" | "own", string>,
): object {
  const args = files.flatMap((name) => [
    `${ALL_KEYS}/${name}`,
    `${CONTAINER_PATHS.keys}/${name.replace(`-${own}`, "")}`,
  ])
  return {
    name: "keys",
    image,
    restartPolicy: "Always",
    command: ["node", "-e", COPY_PROGRAM],
    args,
    env: [{ name: "POD_INDEX", ...POD_INDEX_ENV_SOURCE }],
    startupProbe: {
      exec: { command: ["node", "-e", "fs.accessSync(process.argv[1])", ...args.slice(-1)] },
      periodSeconds: 1,
      timeoutSeconds: 10,
      failureThreshold: 60,
    },
    resources: { requests: { cpu: "10m", memory: "32Mi" } },
    volumeMounts: [{ name: "keys", mountPath: ALL_KEYS }, OWN_KEYS_MOUNT],
    ...HARDENED_CONTAINER_SPEC,
  }
}
