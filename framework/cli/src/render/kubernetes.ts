import { join } from "node:path"
import { type Manifest, urlOf } from "../manifest/manifest.ts"
import { chartValues } from "./chart-values.ts"
import { AUTHORITY, authority, certificateOf, keyOf, operatorFiles } from "./credentials.ts"
import { inFolder, type Places, type Rendered, yamlFile } from "./files.ts"
import {
  containerEnvironment,
  HEALTH_PORT,
  imageFiles,
  INSIDE,
  LOCKSTEP,
  moduleOf,
  READINESS,
} from "./image.ts"
import {
  asPods,
  CONFINED_CONTAINER,
  CONFINED_POD,
  labelsOf,
  nameOf,
  namespaceOf,
  numbering,
  PATIENT,
  placement,
  POD_INDEX,
  type PodManifest,
  quantity,
} from "./pods.ts"
import { killSeconds } from "./replica.ts"

/** Renders Kubernetes objects, secret files for kustomize, and values for the NATS Helm chart. */
export function render(written: Manifest, { out }: Places): Rendered {
  const manifest = asPods(written)
  const [folder, namespace] = [join(out, "kubernetes"), namespaceOf(manifest)]
  const secrets = {
    [nameOf(manifest, "nats")]: manifest.log.servers.flatMap((server) => certificateOf(manifest, server)),
    [nameOf(manifest, "replica")]: manifest.replicas.map(({ name }) => keyOf(manifest, `replica-${name}`)),
    [nameOf(manifest, "operator")]: operatorFiles(manifest, moduleOf(manifest)),
  }
  const files = inFolder("kubernetes", [
    yamlFile("kustomization.yaml", {
      apiVersion: "kustomize.config.k8s.io/v1beta1",
      kind: "Kustomization",
      namespace,
      resources: ["group.yaml"],
      secretGenerator: Object.entries(secrets).map(([name, own]) => ({
        name,
        files: [AUTHORITY, ...own.map(({ path }) => path)],
        // the hash suffix renames a changed secret, which restarts its pods one at a time; servers reload
        // instead
        options: { disableNameSuffixHash: name === nameOf(manifest, "nats") },
      })),
    }),
    yamlFile("group.yaml", ...replicaObjects(manifest), operatorDeployment(manifest), serverPolicy(manifest)),
    yamlFile("nats-values.yaml", chartValues(manifest)),
    ...imageFiles(manifest, out),
    ...authority(manifest),
    ...Object.values(secrets).flat(),
  ])
  const next = `Build and push ${manifest.kubernetes.image} from the manifest's folder, with ${join(folder, "Containerfile")}.
Callers' pods need the label ${callerLabel(manifest)}=true.
Next, in ${folder}:
  kubectl apply -k .
  helm upgrade --install -n ${namespace} ${nameOf(manifest, "nats")} nats/nats -f nats-values.yaml
  kubectl exec -n ${namespace} deploy/${nameOf(manifest, "operator")} -- ${LOCKSTEP.join(" ")} apply`
  return { files, next }
}

/**
 * All replicas share one StatefulSet, because a rollout waits for each pod before stopping the next only
 * within a StatefulSet.
 */
function replicaObjects(manifest: PodManifest): ReadonlyArray<object> {
  const [name, labels] = [nameOf(manifest, "replica"), labelsOf(manifest, "replica")]
  const [metadata, selector] = [{ name, labels }, { matchLabels: labels }]
  const storage = quantity(manifest.kubernetes.storage)
  const set = {
    serviceName: name,
    replicas: manifest.replicas.length,
    ordinals: { start: numbering(manifest.replicas).start },
    podManagementPolicy: "Parallel", // after a cold start, the first pod may need the others to become ready
    updateStrategy: { type: "RollingUpdate" },
    minReadySeconds: 10,
    selector,
    template: { metadata: { labels }, spec: replicaPod(manifest) },
    volumeClaimTemplates: [
      {
        metadata: { name: "data" },
        spec: { accessModes: ["ReadWriteOnce"], resources: { requests: { storage } } },
      },
    ],
  }
  return [
    { apiVersion: "apps/v1", kind: "StatefulSet", metadata, spec: set },
    { apiVersion: "v1", kind: "Service", metadata, spec: { clusterIP: "None", selector: labels } },
    { apiVersion: "policy/v1", kind: "PodDisruptionBudget", metadata, spec: { selector, maxUnavailable: 1 } },
    policy(name, labels, []), // replicas accept no inbound connections
  ]
}

/**
 * Returns the server list for the shared pod template. Each pod lists the server with its own index first, if
 * there is one for every pod.
 */
function serversOfPod(manifest: PodManifest): string {
  const [urls, set] = [manifest.log.servers.map(urlOf), nameOf(manifest, "nats")]
  const hasOwn = numbering(manifest.replicas).start + manifest.replicas.length <= urls.length
  const own = urls.slice(0, Number(hasOwn)).map((url) => url.replace(`${set}-0.`, `${set}-$(POD_INDEX).`))
  return [...own, ...urls].join(",")
}

function replicaPod(manifest: PodManifest): object {
  const { own } = numbering(manifest.replicas)
  const settings = Object.entries({
    ...containerEnvironment(manifest, own),
    LOCKSTEP_SERVERS: serversOfPod(manifest),
    LOCKSTEP_HEALTH_HOST: "0.0.0.0",
  })
  // Do not probe /live: it fails for a halted replica, which must wait for an operator instead of restarting.
  // The port also stays open during a long replay.
  const listens = { tcpSocket: { port: HEALTH_PORT } }
  const container = {
    name: "replica",
    image: manifest.kubernetes.image,
    env: [
      { name: "POD_INDEX", ...POD_INDEX },
      ...settings.map(([name, value]) => ({
        name,
        value: ["LOCKSTEP_REPLICA", "LOCKSTEP_SERVERS"].includes(name)
          ? value
          : value.replaceAll("$", "$$$$"),
      })),
    ],
    startupProbe: { ...listens, ...PATIENT },
    livenessProbe: { ...listens, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6 },
    readinessProbe: { exec: { command: READINESS }, periodSeconds: 5, timeoutSeconds: 10 },
    resources: { requests: { cpu: "250m", memory: "512Mi" } },
    volumeMounts: [
      { name: "data", mountPath: INSIDE.data },
      { name: "tmp", mountPath: "/tmp" },
      // mount only the pod's own key: with the other keys it could vote as other replicas
      { name: "keys", mountPath: `${INSIDE.keys}/replica.key`, subPathExpr: `replica-${own}.key` },
      { name: "keys", mountPath: `${INSIDE.keys}/${AUTHORITY}`, subPath: AUTHORITY },
    ],
    ...CONFINED_CONTAINER,
  }
  return {
    ...CONFINED_POD,
    ...placement(manifest.replicas, labelsOf(manifest, "replica")),
    terminationGracePeriodSeconds: killSeconds(manifest),
    containers: [container],
    volumes: volumes(nameOf(manifest, "replica")),
  }
}

function serverPolicy(manifest: Manifest): object {
  const [server] = manifest.log.servers
  const servers = labelsOf(manifest, "nats")
  const callers = { namespaceSelector: {}, ...podsWith({ [callerLabel(manifest)]: "true" }) }
  const members = [labelsOf(manifest, "replica"), labelsOf(manifest, "operator")].map(podsWith)
  return policy(nameOf(manifest, "nats"), servers, [
    { from: [...members, callers], ports: [{ port: server?.port }] },
    { from: [podsWith(servers)], ports: [{ port: server?.routePort }] },
  ])
}

/**
 * The Deployment that truncates the logs. Other subcommands also run in it, because the servers' names
 * resolve only inside the cluster.
 */
function operatorDeployment(manifest: PodManifest): object {
  const [name, labels] = [nameOf(manifest, "operator"), labelsOf(manifest, "operator")]
  const container = {
    name: "lockstep",
    image: manifest.kubernetes.image,
    command: LOCKSTEP,
    args: ["truncate"],
    workingDir: INSIDE.keys,
    volumeMounts: [
      { name: "tmp", mountPath: "/tmp" },
      { name: "keys", mountPath: INSIDE.keys },
    ],
    ...CONFINED_CONTAINER,
  }
  const spec = { ...CONFINED_POD, containers: [container], volumes: volumes(name) }
  return {
    apiVersion: "apps/v1",
    kind: "Deployment",
    metadata: { name, labels },
    spec: { selector: { matchLabels: labels }, template: { metadata: { labels }, spec } },
  }
}

function volumes(secretName: string): ReadonlyArray<object> {
  return [
    { name: "tmp", emptyDir: {} },
    { name: "keys", secret: { secretName, defaultMode: 0o440 } },
  ]
}

function policy(name: string, labels: object, ingress: ReadonlyArray<object>): object {
  const spec = { ...podsWith(labels), policyTypes: ["Ingress"], ingress }
  return { apiVersion: "networking.k8s.io/v1", kind: "NetworkPolicy", metadata: { name }, spec }
}

function podsWith(matchLabels: object): object {
  return { podSelector: { matchLabels } }
}

function callerLabel({ group }: Manifest): string {
  return `lockstep/${group}-caller`
}
