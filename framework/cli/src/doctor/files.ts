import { X509Certificate } from "node:crypto"
import { existsSync, globSync, readFileSync, statSync } from "node:fs"
import { resolve } from "node:path"
import { errorMessageOf } from "../failure.ts"
import { caCertificatePath, keyFilePathOf, type Manifest } from "../manifest/manifest.ts"
import { isCertificateForHost } from "../render/credentials.ts"
import { gracePeriodSeconds } from "../render/replica.ts"
import type { DoctorFinding } from "./finding.ts"

const DAY_MS = 86_400_000
const EXPIRY_WARNING_DAYS = 30

/** Reports secret keys, including their rendered copies, that other users can access. */
export function* checkKeyPermissions({ folder, keys }: Manifest, out: string): Generator<DoctorFinding> {
  for (const file of [...filesIn(resolve(folder, keys), "*.key"), ...filesIn(out, "**/*.key")]) {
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

export function* checkCertificates(manifest: Manifest, nowMs: number): Generator<DoctorFinding> {
  const authority = caCertificatePath(manifest)
  if (authority === undefined) return
  const renewal = "run `lockstep keys`, run `lockstep render`, and reload the NATS servers (SIGHUP)"
  const fault = certificateProblemOf(authority, nowMs)
  if (fault !== undefined)
    yield {
      found: `${authority} ${fault}`,
      remedy: existsSync(authority)
        ? `issue a new CA certificate and distribute it to all servers, replicas and callers. Or have Lockstep generate one: delete the CA and server certificates, ${renewal}`
        : "lockstep keys",
    }
  for (const { name, host } of manifest.log.servers) {
    const file = keyFilePathOf(manifest, `server-${name}`, "pem")
    const own = certificateProblemOf(file, nowMs, host)
    if (own !== undefined)
      yield {
        found: `${file} ${own}`,
        remedy: existsSync(file)
          ? `lockstep keys --rotate server-${name}, render again, and reload that server`
          : "lockstep keys",
      }
  }
}

function certificateProblemOf(file: string, nowMs: number, host?: string): string | undefined {
  try {
    const certificate = new X509Certificate(readFileSync(file))
    const end = certificate.validToDate
    if (end.getTime() - nowMs < EXPIRY_WARNING_DAYS * DAY_MS)
      return `${end.getTime() < nowMs ? "expired" : "expires"} on ${end.toISOString().slice(0, 10)}`
    return host === undefined || isCertificateForHost(certificate, host)
      ? undefined
      : `is not valid for host ${host}`
  } catch (cause) {
    return `cannot be read: ${errorMessageOf(cause)}`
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
