import { existsSync, globSync, readFileSync, statSync } from "node:fs"
import { resolve } from "node:path"
import { SECRET_FILE_PATTERNS } from "../keys/login.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { gracePeriodSeconds } from "../render/replica.ts"
import type { DoctorFinding } from "./finding.ts"

/** Reports secret keys, including their rendered copies, that other users can access. */
export function* checkKeyPermissions({ folder, keys }: Manifest, out: string): Generator<DoctorFinding> {
  if (process.platform === "win32") return // Node reports no access control lists, and mode 666 for every file
  const secrets = [
    ...SECRET_FILE_PATTERNS.flatMap((pattern) => filesIn(resolve(folder, keys), pattern)),
    ...SECRET_FILE_PATTERNS.flatMap((pattern) => filesIn(out, `**/${pattern}`)),
    ...filesIn(out, "*.tar.gz"), // a host's archive contains its keys
  ]
  for (const file of secrets) {
    const { mode, uid } = statSync(file)
    // Kubernetes mounts a secret as owned by root and readable by the pod's group
    const isMounted = uid === 0 && (mode & 0o777) === 0o440
    if ((mode & 0o077) !== 0 && !isMounted)
      yield {
        found: `${file} has mode ${(mode & 0o777).toString(8)}, so other users can access it`,
        remedy: "run chmod 600 on the file, and rotate the key if others may have read it",
      }
  }
}

/**
 * Returns how long the process supervisor waits between sending a replica SIGTERM and SIGKILL. Uses the
 * shortest such timeout in the deployment files that `lockstep render` wrote to `out`. If there are no such
 * files, computes the timeout from the manifest.
 */
export function killTimeoutMsOf(manifest: Manifest, out: string): number {
  const settings = [
    [`*/lockstep-${manifest.group}-replica-*.service`, /^TimeoutStopSec=(\d+)s?$/gm],
    ["compose/compose.yaml", /^ {2}replica-.*?stop_grace_period: (\d+)s$/gms],
    ["kubernetes/group.yaml", /terminationGracePeriodSeconds: (\d+)/g],
  ] as const
  const seconds = settings
    .flatMap(([pattern, setting]) =>
      filesIn(out, pattern).flatMap((file) => Array.from(readFileSync(file, "utf8").matchAll(setting))),
    )
    .map(([, number]) => Number(number))
  return 1000 * (seconds.length === 0 ? gracePeriodSeconds(manifest) : Math.min(...seconds))
}

function filesIn(cwd: string, pattern: string): ReadonlyArray<string> {
  return globSync(pattern, { cwd })
    .map((file) => resolve(cwd, file))
    .filter((file) => existsSync(file))
}
