import { join } from "node:path"
import { type Manifest, natsServerUrlOf } from "../manifest/manifest.ts"
import { natsChartValues } from "./chart-values.ts"
import {
  CA_FILE_NAME,
  caCertificateFiles,
  serverCertificateFiles,
  renderKeyFileCopy,
  operatorFiles,
} from "./credentials.ts"
import { placeFilesInFolder, type RenderPaths, type RenderResult, yamlFile } from "./files.ts"
import {
  containerEnvironment,
  HEALTH_PORT,
  containerImageBuildFiles,
  CONTAINER_PATHS,
  CLI_COMMAND,
  containerModulePath,
  REPLICA_READINESS_COMMAND,
} from "./image.ts"
import {
  validateManifestForKubernetes,
  HARDENED_CONTAINER_SPEC,
  HARDENED_POD_SPEC,
  kubernetesLabelsOf,
  resourceNameOf,
  namespaceOf,
  statefulSetNumberingOf,
  STARTUP_PROBE_TIMING,
  podPlacement,
  POD_INDEX_ENV_SOURCE,
  type KubernetesReadyManifest,
  toKubernetesQuantity,
} from "./pods.ts"
import { gracePeriodSeconds } from "./replica.ts"

/** Renders Kubernetes objects, secret files for kustomize, and values for the NATS Helm chart. */
export function render(written: Manifest, { out }: RenderPaths): RenderResult {
  const manifest = validateManifestForKubernetes(written)
  const [folder, namespace] = [join(out, "kubernetes"), namespaceOf(manifest)]
  const secrets = {
    [resourceNameOf(manifest, "nats")]: manifest.log.servers.flatMap((server) =>
      serverCertificateFiles(manifest, server),
    ),
    [resourceNameOf(manifest, "replica")]: manifest.replicas.map(({ name }) =>
      renderKeyFileCopy(manifest, `replica-${name}`),
    ),
    [resourceNameOf(manifest, "operator")]: operatorFiles(manifest, containerModulePath(manifest)),
  }
  const files = placeFilesInFolder("kubernetes", [
    yamlFile("kustomization.yaml", {
      apiVersion: "kustomize.config.k8s.io/v1beta1",
      kind: "Kustomization",
      namespace,
      resources: ["group.yaml"],
      secretGenerator: Object.entries(secrets).map(([name, own]) => ({
        name,
        files: [CA_FILE_NAME, ...own.map(({ path }) => path)],
        // the hash suffix renames a changed secret, which restarts its pods one at a time; servers reload
        // instead
        options: { disableNameSuffixHash: name === resourceNameOf(manifest, "nats") },
      })),
    }),
    yamlFile("group.yaml", ...replicaObjects(manifest), operatorDeployment(manifest), serverPolicy(manifest)),
    yamlFile("nats-values.yaml", natsChartValues(manifest)),
    ...containerImageBuildFiles(manifest, out),
    ...caCertificateFiles(manifest),
    ...Object.values(secrets).flat(),
  ])
  const next = `Build and push ${manifest.kubernetes.image} from the manifest's folder, with ${join(folder, "Containerfile")}.
Callers' pods need the label ${callerLabel(manifest)}=true.
Next, in ${folder}:
  kubectl apply -k .
  helm upgrade --install -n ${namespace} ${resourceNameOf(manifest, "nats")} nats/nats -f nats-values.yaml
  kubectl exec -n ${namespace} deploy/${resourceNameOf(manifest, "operator")} -- ${CLI_COMMAND.join(" ")} apply`
  return { files, next }
}

/**
 * Returns the Kubernetes objects that run the replicas. All replicas are in one StatefulSet, so that a
 * rollout restarts them one at a time. Kubernetes would update separate StatefulSets concurrently.
 */
function replicaObjects(manifest: KubernetesReadyManifest): ReadonlyArray<object> {
  const [name, labels] = [resourceNameOf(manifest, "replica"), kubernetesLabelsOf(manifest, "replica")]
  const [metadata, selector] = [{ name, labels }, { matchLabels: labels }]
  const storage = toKubernetesQuantity(manifest.kubernetes.storage)
  const set = {
    serviceName: name,
    replicas: manifest.replicas.length,
    ordinals: { start: statefulSetNumberingOf(manifest.replicas).start },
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
 * Returns the comma-separated NATS server URLs for the replicas' pod template. If every replica index has a
 * server with the same index, the list starts with that server, so that each replica prefers a different one.
 */
function serversOfPod(manifest: KubernetesReadyManifest): string {
  const [urls, set] = [manifest.log.servers.map(natsServerUrlOf), resourceNameOf(manifest, "nats")]
  const hasOwn = statefulSetNumberingOf(manifest.replicas).start + manifest.replicas.length <= urls.length
  const own = urls.slice(0, Number(hasOwn)).map((url) => url.replace(`${set}-0.`, `${set}-$(POD_INDEX).`))
  return [...own, ...urls].join(",")
}

function replicaPod(manifest: KubernetesReadyManifest): object {
  const { own } = statefulSetNumberingOf(manifest.replicas)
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
      { name: "POD_INDEX", ...POD_INDEX_ENV_SOURCE },
      ...settings.map(([name, value]) => ({
        name,
        value: ["LOCKSTEP_REPLICA", "LOCKSTEP_SERVERS"].includes(name)
          ? value
          : value.replaceAll("$", "$$$$"),
      })),
    ],
    startupProbe: { ...listens, ...STARTUP_PROBE_TIMING },
    livenessProbe: { ...listens, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6 },
    readinessProbe: { exec: { command: REPLICA_READINESS_COMMAND }, periodSeconds: 5, timeoutSeconds: 10 },
    resources: { requests: { cpu: "250m", memory: "512Mi" } },
    volumeMounts: [
      { name: "data", mountPath: CONTAINER_PATHS.data },
      { name: "tmp", mountPath: "/tmp" },
      // mount only the pod's own key: with the other keys it could vote as other replicas
      { name: "keys", mountPath: `${CONTAINER_PATHS.keys}/replica.key`, subPathExpr: `replica-${own}.key` },
      { name: "keys", mountPath: `${CONTAINER_PATHS.keys}/${CA_FILE_NAME}`, subPath: CA_FILE_NAME },
    ],
    ...HARDENED_CONTAINER_SPEC,
  }
  return {
    ...HARDENED_POD_SPEC,
    ...podPlacement(manifest.replicas, kubernetesLabelsOf(manifest, "replica")),
    terminationGracePeriodSeconds: gracePeriodSeconds(manifest),
    containers: [container],
    volumes: volumes(resourceNameOf(manifest, "replica")),
  }
}

function serverPolicy(manifest: Manifest): object {
  const [server] = manifest.log.servers
  const servers = kubernetesLabelsOf(manifest, "nats")
  const callers = { namespaceSelector: {}, ...podsWith({ [callerLabel(manifest)]: "true" }) }
  const members = [kubernetesLabelsOf(manifest, "replica"), kubernetesLabelsOf(manifest, "operator")].map(
    podsWith,
  )
  return policy(resourceNameOf(manifest, "nats"), servers, [
    { from: [...members, callers], ports: [{ port: server?.port }] },
    { from: [podsWith(servers)], ports: [{ port: server?.routePort }] },
  ])
}

/**
 * Returns the Kubernetes Deployment that periodically truncates the logs. Operators also run other `lockstep`
 * subcommands in its pod, because the NATS servers' host names resolve only inside the cluster.
 */
function operatorDeployment(manifest: KubernetesReadyManifest): object {
  const [name, labels] = [resourceNameOf(manifest, "operator"), kubernetesLabelsOf(manifest, "operator")]
  const container = {
    name: "lockstep",
    image: manifest.kubernetes.image,
    command: CLI_COMMAND,
    args: ["truncate"],
    workingDir: CONTAINER_PATHS.keys,
    volumeMounts: [
      { name: "tmp", mountPath: "/tmp" },
      { name: "keys", mountPath: CONTAINER_PATHS.keys },
    ],
    ...HARDENED_CONTAINER_SPEC,
  }
  const spec = { ...HARDENED_POD_SPEC, containers: [container], volumes: volumes(name) }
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
