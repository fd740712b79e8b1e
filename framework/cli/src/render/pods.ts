import { managesServers } from "../manifest/existing-cluster.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { throwIfManifestErrors } from "../manifest/read.ts"
import { firstWorkersOf } from "../manifest/workers.ts"
import { CONTAINER_USER_ID } from "./image.ts"
import { type Role, resourceNameOf, namespaceOf } from "../manifest/kubernetes.ts"

/** A manifest whose servers and replicas can each run as a StatefulSet. */
export type KubernetesReadyManifest = Manifest & { readonly kubernetes: NonNullable<Manifest["kubernetes"]> }

type Members = ReadonlyArray<{ readonly name: string; readonly zone?: string | undefined }>

/** An image's name, with an optional tag and an optional digest. The tag leaves room for a release id. */
const IMAGE = /^((?:[\w.-]+(?::\d+)?\/)?[a-z\d][a-z\d._/-]*)(?::(\w[\w.-]{0,89}))?(@sha\d+:[a-f\d]+)?$/

/** The label of a replica's pod that holds the id of its release. */
export const RELEASE_LABEL = "lockstep/release"

/** The image of one release. */
export interface PodImage {
  /** The name and tag under which the image must be pushed. */
  readonly tagged: string
  /** What the pods name: `tagged`, and the manifest's digest if it has one. */
  readonly reference: string
  readonly release: string
}

/**
 * Adds the release's id and the base image's Node version to the image's tag, so that pushing another build
 * cannot change what a pod runs.
 */
export function podImageOf({ kubernetes }: KubernetesReadyManifest, release: string): PodImage {
  const [, name, tag, digest = ""] = IMAGE.exec(kubernetes.image) ?? []
  const tagged = `${name}:${tag === undefined ? "" : `${tag}-`}${release}-node${process.versions.node}`
  return { tagged, reference: tagged + digest, release }
}

/** Validates a manifest for Kubernetes. Throws a `Failure` that lists the required changes. */
export function validateManifestForKubernetes(manifest: Manifest): KubernetesReadyManifest {
  throwIfManifestErrors([...findManifestErrors(manifest)])
  return manifest as KubernetesReadyManifest // `kubernetes` was checked above
}

function* findManifestErrors(manifest: Manifest): Generator<string> {
  const { group, kubernetes, replicas, backups, placeOf } = manifest
  if (kubernetes === undefined)
    yield `${placeOf()}: the kubernetes section is missing: add kubernetes: { image: your/image }`
  else if (!IMAGE.test(kubernetes.image))
    yield `${placeOf("kubernetes", "image")}: kubernetes.image must be the name of an image, such as registry.example/shop/bank`
  if (!/^[a-z][a-z\d-]*$/.test(group))
    yield `${placeOf("group")}: on Kubernetes the group name must start with a letter and contain only lowercase letters, digits and -`
  if (replicas.some(({ workers = 1 }) => workers !== workerCountOf(manifest)))
    yield `${placeOf("replicas")}: on Kubernetes, all replicas must have the same number of workers`
  if (!isNumbered(firstWorkersOf(manifest)))
    yield `${placeOf("replicas")}: on Kubernetes, replica names must be numbered consecutively, such as r0, r1, r2`
  if (backups !== undefined && !/^[a-z\d]([a-z\d.-]*[a-z\d])?$/.test(backups.to))
    yield `${placeOf("backups", "to")}: on Kubernetes, backups.to must be the name of a PersistentVolumeClaim, such as ${group}-backups`
  if (managesServers(manifest)) yield* findServerErrors(manifest)
}

function* findServerErrors(manifest: Manifest): Generator<string> {
  const { log, placeOf } = manifest
  if (!isNumbered(log.servers) || statefulSetNumberingOf(log.servers).start !== 0)
    yield `${placeOf("log", "servers")}: on Kubernetes, server names must be numbered consecutively from 0, such as n0, n1, n2`
  if (new Set(log.servers.map(({ port, routePort }) => `${port} ${routePort}`)).size > 1)
    yield `${placeOf("log", "servers")}: on Kubernetes, all servers must use the same port and routePort`
  const set = resourceNameOf(manifest, "nats")
  for (const [i, { name, host }] of log.servers.entries()) {
    const pod = `${set}-${i}.${set}-headless.${namespaceOf(manifest)}.svc`
    if (!`${host}.`.startsWith(`${pod}.`))
      yield `${placeOf("log", "servers", i, "host")}: the host of ${name} must be its pod's DNS name, ${pod}; then run \`lockstep keys\` to issue a certificate for it`
  }
}

function isNumbered(members: Members): boolean {
  const { prefix, start } = statefulSetNumberingOf(members)
  return members.every(({ name }, i) => name === `${prefix}${start + i}`)
}

/**
 * Derives the StatefulSet numbering from the name of the first server or replica: `r1` gives `prefix` "r" and
 * `start` 1. `own` is the template `r$(POD_INDEX)`, which Kubernetes expands to the server or replica name of
 * each pod.
 */
export function statefulSetNumberingOf([first]: Members): {
  readonly prefix: string
  readonly start: number
  readonly own: string
} {
  const [, prefix = "", start = "0"] = /^(.*?)(0|[1-9]\d*)$/.exec(first?.name ?? "") ?? []
  return { prefix, start: Number(start), own: `${prefix}$(POD_INDEX)` }
}

/** Returns the number of workers that each replica has. */
export function workerCountOf({ replicas: [first] }: Manifest): number {
  return first?.workers ?? 1
}

const POD_INDEX_LABEL = "apps.kubernetes.io/pod-index"

export const POD_INDEX_ENV_SOURCE = {
  valueFrom: { fieldRef: { fieldPath: `metadata.labels['${POD_INDEX_LABEL}']` } },
}

export function kubernetesLabelsOf({ group }: Manifest, role: Role): Record<string, string> {
  return { "lockstep/member": `${group}-${role}` }
}

/**
 * Returns Kubernetes scheduling rules for a set of server or replica pods. The rules place at most one of the
 * pods on each node, and spread the pods evenly over as many zones as the manifest names.
 */
export function podPlacement(members: Members, matchLabels: Record<string, string>): object {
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

/** Returns the label selector for the pods of all workers, including the first ones. */
export function allWorkersSelectorOf(manifest: Manifest): object {
  const values = [resourceNameOf(manifest, "replica"), resourceNameOf(manifest, "worker")]
  return { matchExpressions: [{ key: "lockstep/member", operator: "In", values }] }
}

/**
 * Returns the scheduling rules for further workers. The workers of one replica have the same pod index. They stay in
 * one zone, and share no node with another replica. They only prefer one node, so that a drain can move them singly.
 */
export function workerPlacement(manifest: Manifest): object {
  const onNode = { labelSelector: allWorkersSelectorOf(manifest), topologyKey: "kubernetes.io/hostname" }
  const inZoneOfFirst = {
    labelSelector: { matchLabels: kubernetesLabelsOf(manifest, "replica") },
    matchLabelKeys: [POD_INDEX_LABEL],
    topologyKey: "topology.kubernetes.io/zone",
  }
  const hasZones = manifest.replicas.some(({ zone }) => zone !== undefined)
  const podAffinity = {
    ...(hasZones && { requiredDuringSchedulingIgnoredDuringExecution: [inZoneOfFirst] }),
    preferredDuringSchedulingIgnoredDuringExecution: [
      { weight: 100, podAffinityTerm: { ...onNode, matchLabelKeys: [POD_INDEX_LABEL] } },
    ],
  }
  const apart = [{ ...onNode, mismatchLabelKeys: [POD_INDEX_LABEL] }]
  return {
    affinity: { podAffinity, podAntiAffinity: { requiredDuringSchedulingIgnoredDuringExecution: apart } },
  }
}

export const HARDENED_POD_SPEC = {
  automountServiceAccountToken: false,
  enableServiceLinks: false,
  securityContext: {
    runAsNonRoot: true,
    runAsUser: CONTAINER_USER_ID,
    runAsGroup: CONTAINER_USER_ID,
    fsGroup: CONTAINER_USER_ID,
    fsGroupChangePolicy: "OnRootMismatch",
    seccompProfile: { type: "RuntimeDefault" },
  },
}

export const HARDENED_CONTAINER_SPEC = {
  securityContext: {
    readOnlyRootFilesystem: true,
    allowPrivilegeEscalation: false,
    capabilities: { drop: ["ALL"] },
  },
}

/**
 * Startup probe settings that give a pod one day to start. Killing a slow pod sooner would not help, because
 * it would have to repeat the same recovery work.
 */
export const STARTUP_PROBE_TIMING = { periodSeconds: 5, failureThreshold: 17_280 }

export function toKubernetesQuantity(bytes: number): string {
  return `${Math.ceil(bytes / 1024 ** 2)}Mi`
}
