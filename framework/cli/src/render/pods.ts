import type { Manifest } from "../manifest/manifest.ts"
import { refuse } from "../manifest/read.ts"
import { USER_ID } from "./image.ts"

/** A manifest whose servers and replicas can be the pods of two StatefulSets. */
export type PodManifest = Manifest & { readonly kubernetes: NonNullable<Manifest["kubernetes"]> }

type Role = "nats" | "replica" | "operator"
type Members = ReadonlyArray<{ readonly name: string; readonly zone?: string | undefined }>

/** Throws a Failure that says what to write instead. */
export function asPods(manifest: Manifest): PodManifest {
  refuse([...misfits(manifest)])
  return manifest as PodManifest // without `kubernetes` it was refused
}

function* misfits(manifest: Manifest): Generator<string> {
  const { group, kubernetes, log, replicas, placeOf } = manifest
  if (kubernetes === undefined) yield `${placeOf()}: add kubernetes: { image: your/image }`
  if (!/^[a-z][a-z\d-]*$/.test(group))
    yield `${placeOf("group")}: Kubernetes takes small letters, digits and - for names, with a letter first`
  if (!isNumbered(replicas))
    yield `${placeOf("replicas")}: pods are numbered, so replicas need names in a row, such as r0, r1, r2`
  if (!isNumbered(log.servers) || numbering(log.servers).start !== 0)
    yield `${placeOf("log", "servers")}: pods are numbered, so servers need names in a row from 0, such as n0, n1, n2`
  if (new Set(log.servers.map(({ port, routePort }) => `${port} ${routePort}`)).size > 1)
    yield `${placeOf("log", "servers")}: all pods have the same port and routePort`
  const set = nameOf(manifest, "nats")
  for (const [i, { name, host }] of log.servers.entries()) {
    const pod = `${set}-${i}.${set}-headless.${namespaceOf(manifest)}.svc`
    if (!`${host}.`.startsWith(`${pod}.`))
      yield `${placeOf("log", "servers", i, "host")}: the host of ${name} must be its pod, ${pod}; then \`lockstep keys\` certifies that name`
  }
}

function isNumbered(members: Members): boolean {
  const { prefix, start } = numbering(members)
  return members.every(({ name }, i) => name === `${prefix}${start + i}`)
}

/** `own` is a member's name inside its pod, which has {@link POD_INDEX}. */
export function numbering([first]: Members): {
  readonly prefix: string
  readonly start: number
  readonly own: string
} {
  const [, prefix = "", start = "0"] = /^(.*?)(0|[1-9]\d*)$/.exec(first?.name ?? "") ?? []
  return { prefix, start: Number(start), own: `${prefix}$(POD_INDEX)` }
}

export const POD_INDEX = {
  valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } },
}

export function nameOf({ group }: Manifest, role: Role): string {
  return `${group}-${role}`
}

export function namespaceOf({ kubernetes }: Manifest): string {
  return kubernetes?.namespace ?? "default"
}

export function labelsOf({ group }: Manifest, role: Role): Record<string, string> {
  return { "lockstep/member": `${group}-${role}` }
}

/** No two on a node, and evenly over as many zones as the manifest names. */
export function placement(members: Members, matchLabels: Record<string, string>): object {
  const labelSelector = { matchLabels }
  const minDomains = new Set(members.flatMap(({ zone }) => zone ?? [])).size
  const apart = [{ labelSelector, topologyKey: "kubernetes.io/hostname" }]
  const spread = {
    labelSelector,
    topologyKey: "topology.kubernetes.io/zone",
    maxSkew: 1,
    minDomains,
    whenUnsatisfiable: "DoNotSchedule",
  }
  return {
    affinity: { podAntiAffinity: { requiredDuringSchedulingIgnoredDuringExecution: apart } },
    ...(minDomains > 1 && { topologySpreadConstraints: [spread] }),
  }
}

export const CONFINED_POD = {
  automountServiceAccountToken: false,
  enableServiceLinks: false,
  securityContext: {
    runAsNonRoot: true,
    runAsUser: USER_ID,
    runAsGroup: USER_ID,
    fsGroup: USER_ID,
    fsGroupChangePolicy: "OnRootMismatch",
    seccompProfile: { type: "RuntimeDefault" },
  },
}

export const CONFINED_CONTAINER = {
  securityContext: {
    readOnlyRootFilesystem: true,
    allowPrivilegeEscalation: false,
    capabilities: { drop: ["ALL"] },
  },
}

/** A day for a start: a restart would only begin it again. */
export const PATIENT = { periodSeconds: 5, failureThreshold: 17_280 }

export function quantity(bytes: number): string {
  return `${Math.ceil(bytes / 1024 ** 2)}Mi`
}
