import { createHash } from "node:crypto"
import { basename, join } from "node:path"
import { loginFilesOf } from "../keys/login.ts"
import { managesServers } from "../manifest/existing-cluster.ts"
import { type GatewayManifest, withGateway } from "../manifest/gateway.ts"
import { hasPlacedGroup, type Manifest, natsServerUrlOf } from "../manifest/manifest.ts"
import { firstWorkersOf, hasWorkers, workerNameOf } from "../manifest/workers.ts"
import { backupArguments, type BackupSchedule, backupScheduleOf } from "./backup-schedule.ts"
import { natsChartValues } from "./chart-values.ts"
import {
  CA_FILE_NAME,
  caCertificateFiles,
  serverCertificateFiles,
  loginFiles,
  operatorFiles,
  secretFiles,
} from "./credentials.ts"
import {
  placeFilesInFolder,
  type RenderedFile,
  type RenderPaths,
  type RenderResult,
  yamlFile,
} from "./files.ts"
import { containerGatewayOf, GATEWAY_ARGUMENTS } from "./gateway.ts"
import {
  containerEnvironment,
  HEALTH_PORT,
  imageFiles,
  CONTAINER_PATHS,
  CLI_COMMAND,
  CONTAINER_MODULE_PATH,
  REPLICA_READINESS_COMMAND,
} from "./image.ts"
import { keySidecar, OWN_KEYS_MOUNT, OWN_KEYS_VOLUME } from "./key-sidecar.ts"
import { ARCHIVE_READER_FILE, kubernetesScript, SCRIPT_NAME } from "./kubernetes-script.ts"
import {
  type PodImage,
  podImageOf,
  RELEASE_LABEL,
  validateManifestForKubernetes,
  HARDENED_CONTAINER_SPEC,
  HARDENED_POD_SPEC,
  kubernetesLabelsOf,
  statefulSetNumberingOf,
  STARTUP_PROBE_TIMING,
  podPlacement,
  POD_INDEX_ENV_SOURCE,
  type KubernetesReadyManifest,
  toKubernetesQuantity,
  allWorkersSelectorOf,
  workerCountOf,
  workerPlacement,
} from "./pods.ts"
import { type Role, resourceNameOf, namespaceOf } from "../manifest/kubernetes.ts"
import { gracePeriodSeconds, memoryEnvironment } from "./replica.ts"

/** Renders Kubernetes objects, secret files for kustomize, values for the NATS Helm chart, and a script. */
export function render(written: Manifest, { out, release }: RenderPaths): RenderResult {
  const manifest = validateManifestForKubernetes(written)
  const [namespace, image] = [namespaceOf(manifest), podImageOf(manifest, release.id)]
  const [secrets, served, schedule] = [secretsOf(manifest), withGateway(manifest), backupScheduleOf(manifest)]
  const objects = [
    ...(namespace === "default"
      ? []
      : [{ apiVersion: "v1", kind: "Namespace", metadata: { name: namespace } }]),
    ...replicaObjects(manifest, image),
    operatorDeployment(manifest, image),
    ...(managesServers(manifest) ? [serverPolicy(manifest)] : []),
    ...(served ? gatewayObjects(served, image) : []),
    ...(schedule ? [backupCronJob(manifest, schedule, image)] : []),
  ]
  const files = placeFilesInFolder("kubernetes", [
    yamlFile("kustomization.yaml", {
      apiVersion: "kustomize.config.k8s.io/v1beta1",
      kind: "Kustomization",
      namespace,
      resources: ["group.yaml"],
      secretGenerator: secrets.map(({ role, files: own }) => ({
        name: resourceNameOf(manifest, role),
        files: own.map(({ path }) => path),
        // A hash suffix renames a changed secret, which replaces the operator's and the gateway's pods.
        // The servers reload instead, and a new replica must find its key under the name that the running pods use.
        options: {
          disableNameSuffixHash: role === "nats" || role === "replica",
          labels: kubernetesLabelsOf(manifest, role),
        },
      })),
    }),
    yamlFile("group.yaml", ...objects),
    ...(managesServers(manifest) ? [yamlFile("nats-values.yaml", natsChartValues(manifest))] : []),
    ...(schedule ? [yamlFile(ARCHIVE_READER_FILE, archiveReaderPod(manifest, schedule, image))] : []),
    kubernetesScript(manifest, image),
    { path: "image", text: `${image.tagged}\n` },
    ...imageFiles(release),
    ...secrets.flatMap(({ files: own }) => own),
  ])
  const next = `Next, in ${join(out, "kubernetes")}:
  docker build -f Containerfile -t ${image.tagged} .
  docker push ${image.tagged}
  sh ${SCRIPT_NAME} install
Then \`sh ${SCRIPT_NAME} apply\` creates or changes the groups, and \`sh ${SCRIPT_NAME} upgrade\` rolls out new code.`
  const label = `Callers' pods need the label ${callerLabel(manifest)}=true.\n`
  return { files, next: managesServers(manifest) ? label + next : next }
}

/** Returns the files of each Kubernetes Secret. */
function secretsOf(manifest: Manifest): ReadonlyArray<{ role: Role; files: ReadonlyArray<RenderedFile> }> {
  const [ca, served] = [caCertificateFiles(manifest), withGateway(manifest)]
  const servers = (): ReadonlyArray<RenderedFile> =>
    manifest.log.servers.flatMap((server) => serverCertificateFiles(manifest, server))
  return [
    ...(managesServers(manifest) ? [{ role: "nats" as const, files: [...ca, ...servers()] }] : []),
    { role: "replica", files: replicaSecretFiles(manifest) },
    ...(manifest.secrets?.length ? [{ role: "secrets" as const, files: secretFiles(manifest) }] : []),
    { role: "operator", files: [...ca, ...operatorFiles(manifest, CONTAINER_MODULE_PATH)] },
    ...(served ? [{ role: "gateway" as const, files: [...ca, ...containerGatewayOf(served).files] }] : []),
  ]
}

function replicaSecretFiles(manifest: Manifest): ReadonlyArray<RenderedFile> {
  const logins = manifest.replicas.flatMap(({ name }) => loginFiles(manifest, `replica-${name}`))
  return [...caCertificateFiles(manifest), ...logins, ...groupListFiles(manifest)]
}

/**
 * Returns a configuration file for each replica with its groups, or nothing if all replicas host all groups.
 * The pods share one template, so an environment variable cannot hold these lists.
 */
function groupListFiles(manifest: Manifest): ReadonlyArray<RenderedFile> {
  const lists = manifest.replicas.map(({ name }) => ({
    name,
    groups: containerEnvironment(manifest, name)["LOCKSTEP_GROUPS"]?.split(","),
  }))
  // With `voters` the files always exist, because a pod that was created while there were workers needs its own.
  if (!hasPlacedGroup(manifest) && lists.every(({ groups }) => groups === undefined)) return []
  return lists.map(({ name, groups }) => ({ path: `replica-${name}.json`, text: JSON.stringify({ groups }) }))
}

/** Returns the Kubernetes objects that run the replicas. Each pod hosts all groups of its replica. */
function replicaObjects(manifest: KubernetesReadyManifest, image: PodImage): ReadonlyArray<object> {
  const [name, labels] = [resourceNameOf(manifest, "replica"), kubernetesLabelsOf(manifest, "replica")]
  const metadata = { name, labels }
  const selector = hasWorkers(manifest) ? allWorkersSelectorOf(manifest) : { matchLabels: labels }
  return [
    ...Array.from({ length: workerCountOf(manifest) }, (_, worker) => replicaSet(manifest, image, worker)),
    { apiVersion: "v1", kind: "Service", metadata, spec: { clusterIP: "None", selector: labels } },
    { apiVersion: "policy/v1", kind: "PodDisruptionBudget", metadata, spec: { selector, maxUnavailable: 1 } },
    // replicas accept no inbound connections
    ...replicaRolesOf(manifest).map((role) =>
      policy(resourceNameOf(manifest, role), kubernetesLabelsOf(manifest, role), []),
    ),
  ]
}

function replicaRolesOf(manifest: Manifest): ReadonlyArray<Role> {
  return hasWorkers(manifest) ? ["replica", "worker"] : ["replica"]
}

/**
 * Returns the StatefulSet of every replica's worker with this index. Kubernetes would update separate sets
 * concurrently, so the script releases one at a time.
 */
function replicaSet(manifest: KubernetesReadyManifest, image: PodImage, worker: number): object {
  const role = worker === 0 ? "replica" : "worker"
  const name = workerNameOf(resourceNameOf(manifest, role), worker)
  const labels = {
    ...kubernetesLabelsOf(manifest, role),
    ...(worker > 0 && { "lockstep/worker": String(worker) }),
  }
  const count = firstWorkersOf(manifest).length
  const storage = toKubernetesQuantity(manifest.kubernetes.storage)
  const set = {
    serviceName: resourceNameOf(manifest, "replica"),
    replicas: count,
    ordinals: { start: statefulSetNumberingOf(manifest.replicas).start },
    podManagementPolicy: "Parallel", // after a cold start, the first pod may need the others to become ready
    // Hold back a new template until the gate has passed. Pods that are deleted or added meanwhile start
    // from the running template.
    updateStrategy: { type: "RollingUpdate", rollingUpdate: { partition: count } },
    minReadySeconds: 10,
    selector: { matchLabels: labels },
    template: {
      metadata: {
        labels: { ...labels, [RELEASE_LABEL]: image.release },
        // new keys and lists of groups count as a new template, so that "upgrade" puts them to use
        annotations: {
          "kubectl.kubernetes.io/default-container": "replica",
          "lockstep/keys": digestOf(replicaSecretFiles(manifest)),
        },
      },
      spec: replicaPod(manifest, image, worker),
    },
    volumeClaimTemplates: [
      {
        metadata: { name: "data" },
        spec: { accessModes: ["ReadWriteOnce"], resources: { requests: { storage } } },
      },
    ],
  }
  return { apiVersion: "apps/v1", kind: "StatefulSet", metadata: { name, labels }, spec: set }
}

function digestOf(files: ReadonlyArray<RenderedFile>): string {
  return createHash("sha256").update(JSON.stringify(files)).digest("hex").slice(0, 16)
}

/**
 * Returns the comma-separated NATS server URLs for the replicas' pod template. If every replica index has a
 * server with the same index, the list starts with that server, so that each replica prefers a different one.
 */
function serversOfPod(manifest: KubernetesReadyManifest): string {
  const [urls, set] = [manifest.log.servers.map(natsServerUrlOf), resourceNameOf(manifest, "nats")]
  const hasOwn =
    managesServers(manifest) &&
    statefulSetNumberingOf(manifest.replicas).start + firstWorkersOf(manifest).length <= urls.length
  const own = urls.slice(0, Number(hasOwn)).map((url) => url.replace(`${set}-0.`, `${set}-$(POD_INDEX).`))
  return [...own, ...urls].join(",")
}

const SECRETS_PATH = "/etc/lockstep-secrets"

function replicaPod(manifest: KubernetesReadyManifest, image: PodImage, worker: number): object {
  const own = workerNameOf(statefulSetNumberingOf(manifest.replicas).own, worker)
  const hasSecrets = (manifest.secrets ?? []).length > 0
  const settings = Object.entries({
    ...containerEnvironment(manifest, own),
    ...memoryEnvironment(manifest.replicas.slice(0, workerCountOf(manifest))),
    ...(hasSecrets && { LOCKSTEP_SECRETS_DIR: SECRETS_PATH }),
    LOCKSTEP_SERVERS: serversOfPod(manifest),
    LOCKSTEP_HEALTH_HOST: "0.0.0.0",
    ...(groupListFiles(manifest).length > 0 && { LOCKSTEP_CONFIG: `${CONTAINER_PATHS.keys}/replica.json` }),
  })
  // Do not probe /live: it fails for a halted replica, which must wait for an operator instead of restarting.
  // The port is also open while the replica replays the log, or waits for its groups to be created.
  const listens = { tcpSocket: { port: HEALTH_PORT } }
  const memory = manifest.memory === undefined ? undefined : toKubernetesQuantity(manifest.memory)
  const container = {
    name: "replica",
    image: image.reference,
    env: [
      { name: "POD_INDEX", ...POD_INDEX_ENV_SOURCE },
      ...settings.map(([name, value]) => ({
        name,
        value: ["LOCKSTEP_REPLICA", "LOCKSTEP_SERVERS", "LOCKSTEP_USER"].includes(name)
          ? value
          : value.replaceAll("$", "$$$$"),
      })),
    ],
    startupProbe: { ...listens, ...STARTUP_PROBE_TIMING },
    livenessProbe: { ...listens, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6 },
    readinessProbe: { exec: { command: REPLICA_READINESS_COMMAND }, periodSeconds: 5, timeoutSeconds: 10 },
    resources: {
      requests: { cpu: "250m", memory: memory ?? "512Mi" },
      ...(memory && { limits: { memory } }),
    },
    volumeMounts: [
      { name: "data", mountPath: CONTAINER_PATHS.data },
      { name: "tmp", mountPath: "/tmp" },
      { ...OWN_KEYS_MOUNT, readOnly: true },
      ...(hasSecrets ? [{ name: "secrets", mountPath: SECRETS_PATH }] : []),
    ],
    ...HARDENED_CONTAINER_SPEC,
  }
  return {
    ...HARDENED_POD_SPEC,
    ...(worker === 0
      ? podPlacement(manifest.replicas, kubernetesLabelsOf(manifest, "replica"))
      : workerPlacement(manifest)),
    terminationGracePeriodSeconds: gracePeriodSeconds(manifest),
    initContainers: [keySidecar(ownFilesOf(manifest, own), { image: image.reference, own })],
    containers: [container],
    volumes: [
      ...volumes(resourceNameOf(manifest, "replica")),
      OWN_KEYS_VOLUME,
      ...(hasSecrets ? [secretVolume("secrets", resourceNameOf(manifest, "secrets"))] : []),
    ],
  }
}

/** Returns the names of one replica's files in the replicas' Secret. */
function ownFilesOf(manifest: Manifest, own: string): ReadonlyArray<string> {
  return [
    ...loginFilesOf(manifest, `replica-${own}`).map((path) => basename(path)),
    ...(groupListFiles(manifest).length > 0 ? [`replica-${own}.json`] : []),
    ...(manifest.tls === undefined ? [] : [CA_FILE_NAME]),
  ]
}

function serverPolicy(manifest: Manifest): object {
  const [server] = manifest.log.servers
  const servers = kubernetesLabelsOf(manifest, "nats")
  const callers = { namespaceSelector: {}, ...podsWith({ [callerLabel(manifest)]: "true" }) }
  const members = [...replicaRolesOf(manifest), "operator" as const].map((role) =>
    podsWith(kubernetesLabelsOf(manifest, role)),
  )
  return policy(resourceNameOf(manifest, "nats"), servers, [
    { from: [...members, callers], ports: [{ port: server?.port }] },
    { from: [podsWith(servers)], ports: [{ port: server?.routePort }] },
  ])
}

/**
 * Returns the Kubernetes Deployment that periodically truncates the logs. The script runs other `lockstep`
 * subcommands in its pod, because the NATS servers' host names resolve only inside the cluster. The pod gets a
 * new image at once, so that it can run the gate.
 */
function operatorDeployment(manifest: KubernetesReadyManifest, image: PodImage): object {
  const [name, labels] = [resourceNameOf(manifest, "operator"), kubernetesLabelsOf(manifest, "operator")]
  const spec = operatorPod(manifest, image, { args: ["truncate"] })
  return {
    apiVersion: "apps/v1",
    kind: "Deployment",
    metadata: { name, labels },
    spec: { selector: { matchLabels: labels }, template: { metadata: { labels }, spec } },
  }
}

/** Returns a pod that runs `lockstep` with the operator's files. `claim` is the volume of the backups. */
function operatorPod(
  manifest: Manifest,
  image: PodImage,
  { args, claim }: { readonly args: ReadonlyArray<string>; readonly claim?: string },
): object {
  const container = {
    name: "lockstep",
    image: image.reference,
    command: CLI_COMMAND,
    args,
    workingDir: CONTAINER_PATHS.keys,
    volumeMounts: [
      { name: "tmp", mountPath: "/tmp" },
      { name: "keys", mountPath: CONTAINER_PATHS.keys },
      ...(claim === undefined ? [] : [BACKUPS_MOUNT]),
    ],
    ...HARDENED_CONTAINER_SPEC,
  }
  const all = [
    ...volumes(resourceNameOf(manifest, "operator")),
    ...(claim === undefined ? [] : [backupsVolume(claim)]),
  ]
  return { ...HARDENED_POD_SPEC, containers: [container], volumes: all }
}

const BACKUPS_MOUNT = { name: "backups", mountPath: CONTAINER_PATHS.backups }
/** Ends a pod that cannot start or finish, because it would hold back all later backups. */
const BACKUP_SECONDS_MAX = 6 * 3600

function backupsVolume(claimName: string): object {
  return { name: BACKUPS_MOUNT.name, persistentVolumeClaim: { claimName } }
}

function backupCronJob(manifest: Manifest, schedule: BackupSchedule, image: PodImage): object {
  const labels = kubernetesLabelsOf(manifest, "backup")
  const args = backupArguments(schedule, CONTAINER_PATHS.backups)
  const template = {
    metadata: { labels: { ...labels, [callerLabel(manifest)]: "true" } },
    spec: { ...operatorPod(manifest, image, { args, claim: schedule.to }), restartPolicy: "Never" },
  }
  return {
    apiVersion: "batch/v1",
    kind: "CronJob",
    metadata: { name: resourceNameOf(manifest, "backup"), labels },
    spec: {
      schedule: schedule.cron,
      timeZone: "Etc/UTC",
      concurrencyPolicy: "Forbid",
      jobTemplate: { spec: { activeDeadlineSeconds: BACKUP_SECONDS_MAX, template } },
    },
  }
}

/** Returns the idle pod through which the script reads the volume of the backups. */
function archiveReaderPod(manifest: Manifest, { to }: BackupSchedule, image: PodImage): object {
  const container = {
    name: "reader",
    image: image.reference,
    command: ["sleep", String(BACKUP_SECONDS_MAX)],
    workingDir: CONTAINER_PATHS.backups,
    volumeMounts: [{ ...BACKUPS_MOUNT, readOnly: true }],
    ...HARDENED_CONTAINER_SPEC,
  }
  return {
    apiVersion: "v1",
    kind: "Pod",
    metadata: { generateName: `${resourceNameOf(manifest, "backup")}-reader-` },
    spec: {
      ...HARDENED_POD_SPEC,
      restartPolicy: "Never",
      containers: [container],
      volumes: [backupsVolume(to)],
    },
  }
}

/** Seconds for which a stopping gateway keeps listening, until every node has removed it from the Service. */
const GATEWAY_LINGER_SECONDS = 5

/** Returns the gateway's Deployment, with one pod for each of its hosts, and the objects around it. */
function gatewayObjects(manifest: GatewayManifest, image: PodImage): ReadonlyArray<object> {
  const [name, labels] = [resourceNameOf(manifest, "gateway"), kubernetesLabelsOf(manifest, "gateway")]
  const [metadata, selector] = [{ name, labels }, { matchLabels: labels }]
  const [{ gateway }, { port }] = [manifest, containerGatewayOf(manifest)]
  const scheme = gateway.tls ? "https" : "http"
  const get = (path: string): object => ({
    httpGet: { path, port, scheme: scheme.toUpperCase() },
    timeoutSeconds: 5,
  })
  const container = {
    name: "gateway",
    image: image.reference,
    command: CLI_COMMAND,
    args: GATEWAY_ARGUMENTS,
    ports: [{ name: scheme, containerPort: port }],
    livenessProbe: { ...get("/healthz"), periodSeconds: 10, failureThreshold: 6 },
    readinessProbe: { ...get("/readyz"), periodSeconds: 5 },
    lifecycle: {
      preStop: {
        exec: { command: ["node", "-e", `setTimeout(() => {}, ${GATEWAY_LINGER_SECONDS * 1000})`] },
      },
    },
    resources: { requests: { cpu: "250m", memory: "256Mi" } },
    volumeMounts: [
      { name: "tmp", mountPath: "/tmp" },
      { name: "keys", mountPath: CONTAINER_PATHS.keys },
    ],
    ...HARDENED_CONTAINER_SPEC,
  }
  const spread = { labelSelector: selector, topologyKey: "kubernetes.io/hostname", maxSkew: 1 }
  const template = {
    metadata: { labels: { ...labels, [callerLabel(manifest)]: "true" } },
    spec: {
      ...HARDENED_POD_SPEC,
      topologySpreadConstraints: [{ ...spread, whenUnsatisfiable: "ScheduleAnyway" }],
      terminationGracePeriodSeconds: gracePeriodSeconds(manifest) + GATEWAY_LINGER_SECONDS,
      containers: [container],
      volumes: volumes(name),
    },
  }
  const ports = [{ name: scheme, port: gateway.port, targetPort: port }]
  return [
    {
      apiVersion: "apps/v1",
      kind: "Deployment",
      metadata,
      spec: { replicas: gateway.hosts.length, selector, template },
    },
    { apiVersion: "v1", kind: "Service", metadata, spec: { selector: labels, ports } },
    { apiVersion: "policy/v1", kind: "PodDisruptionBudget", metadata, spec: { selector, maxUnavailable: 1 } },
    { ...policy(name, labels, [{ ports: [{ port }] }]), metadata },
  ]
}

function volumes(secretName: string): ReadonlyArray<object> {
  return [{ name: "tmp", emptyDir: {} }, secretVolume("keys", secretName)]
}

function secretVolume(name: string, secretName: string): object {
  return { name, secret: { secretName, defaultMode: 0o440 } }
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
