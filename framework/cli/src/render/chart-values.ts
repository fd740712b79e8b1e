import { derivedKindOf } from "@lockstep/runtime"
import { natsAccountsOf } from "../keys/permissions.ts"
import { type Manifest, manifestOfGroup, natsServerUrlOf } from "../manifest/manifest.ts"
import { CA_FILE_NAME } from "./credentials.ts"
import {
  HARDENED_CONTAINER_SPEC,
  HARDENED_POD_SPEC,
  kubernetesLabelsOf,
  statefulSetNumberingOf,
  STARTUP_PROBE_TIMING,
  podPlacement,
  POD_INDEX_ENV_SOURCE,
  toKubernetesQuantity,
} from "./pods.ts"
import { resourceNameOf, namespaceOf } from "../manifest/kubernetes.ts"
import { serverReadinessCommand } from "./server-readiness.ts"

/**
 * Returns the Helm values that deploy the manifest's servers with the official NATS chart. A string of the
 * form `<< … >>` is the chart's syntax for inserting unquoted text, such as a variable reference, into the
 * server configuration.
 */
export function natsChartValues(manifest: Manifest): object {
  const { servers, image } = manifest.log
  const [repository, tag] = image.split(/:(?=\d+\.)/) // the tag keeps a digest, and the repository a port
  const [name, labels, { own }] = [
    resourceNameOf(manifest, "nats"),
    kubernetesLabelsOf(manifest, "nats"),
    statefulSetNumberingOf(servers),
  ]
  return {
    fullnameOverride: name,
    namespaceOverride: namespaceOf(manifest),
    tlsCA: { enabled: true, secretName: name, key: CA_FILE_NAME, dir: CERTIFICATES_DIR },
    config: config(manifest),
    container: {
      image: { repository, tag },
      // the chart sorts these variables, and each can refer only to earlier ones; the server parses them as
      // configuration, hence the quotes
      env: {
        POD_INDEX: POD_INDEX_ENV_SOURCE,
        SELF: `"${own}"`,
        SELF_CERT: `"${CERTIFICATES_DIR}/server-${own}.pem"`,
        SELF_KEY: `"${CERTIFICATES_DIR}/server-${own}.key"`,
        SELF_ROUTE: `"${ownRouteOf(manifest)}"`,
      },
      merge: {
        ...HARDENED_CONTAINER_SPEC,
        // the chart's default probes would kill a server during a long catch-up, and report it ready while
        // its copies are behind
        startupProbe: { httpGet: { path: "/healthz?js-enabled-only=true" }, ...STARTUP_PROBE_TIMING },
      },
      // use a patch, because a merge would keep the chart's `httpGet` next to `exec`
      patch: [
        {
          op: "replace",
          path: "/readinessProbe",
          value: { exec: { command: serverReadinessCommand() }, timeoutSeconds: 10 },
        },
      ],
    },
    reloader: { merge: { ...HARDENED_CONTAINER_SPEC, args: reloaderArguments(manifest) } },
    podTemplate: {
      merge: { metadata: { labels }, spec: { ...HARDENED_POD_SPEC, ...podPlacement(servers, labels) } },
    },
    natsBox: { enabled: false },
  }
}

/** Returns the size of a server's volume, which holds the logs of all groups of a loaded project. */
export function serverVolumeSizeOf(manifest: Manifest): string {
  const partitionsOf = (name: string): number => manifestOfGroup(manifest, name).partitions
  const names = Object.keys(manifest.groups).length > 0 ? Object.keys(manifest.groups) : [manifest.group]
  // One mode's classes use the default group instead of their derived one, so one of these never exists.
  const derived = names.filter((name) => derivedKindOf(name, manifest.group, []) !== undefined)
  const unused = derived.length === 0 ? 0 : Math.min(...[manifest.group, ...derived].map(partitionsOf))
  const logs = names.reduce((sum, name) => sum + partitionsOf(name), 0) - unused
  return toKubernetesQuantity(1.25 * logs * manifest.log.maxBytes + SPARE_BYTES)
}

const CERTIFICATES_DIR = "/etc/nats-certs"
/** Disk space for the server's Raft state, in addition to the logs. */
const SPARE_BYTES = 1024 ** 3

/**
 * Returns the arguments of the NATS config reloader sidecar, which list the files to watch. The chart's
 * default arguments cannot be used, because they would treat the variable references `$SELF_CERT` and
 * `$SELF_KEY` as literal file names.
 */
function reloaderArguments({ log }: Manifest): ReadonlyArray<string> {
  const certificates = [CA_FILE_NAME, ...log.servers.map(({ name }) => `server-${name}.pem`)]
  const watched = ["/etc/nats-config/nats.conf", ...certificates.map((file) => `${CERTIFICATES_DIR}/${file}`)]
  return ["-pid", "/var/run/nats/nats.pid", ...watched.flatMap((file) => ["-config", file])]
}

/**
 * Returns the address that a server tells its peers, as a template that Kubernetes expands for each pod.
 * Without it, the peers would keep dialling the pod's IP address, which no certificate names.
 */
function ownRouteOf({
  log: {
    servers: [first],
  },
}: Manifest): string {
  return `${first?.host.replace("-0.", "-$(POD_INDEX).")}:${first?.routePort}`
}

function config(manifest: Manifest): object {
  const { servers } = manifest.log
  const certificate = { cert_file: "<< $SELF_CERT >>", key_file: "<< $SELF_KEY >>", timeout: 5 }
  return {
    nats: { port: servers[0]?.port, tls: { enabled: true, merge: certificate } },
    cluster: {
      enabled: servers.length > 1,
      replicas: servers.length,
      port: servers[0]?.routePort,
      tls: { enabled: true, merge: { ...certificate, verify_cert_and_check_known_urls: true } },
      // use the host names in the certificates
      merge: {
        routes: servers.map(({ host, routePort }) => natsServerUrlOf({ host, port: routePort })),
        advertise: "<< $SELF_ROUTE >>",
      },
    },
    jetstream: {
      enabled: true,
      fileStore: fileStore(manifest),
      merge: { sync_interval: "always" },
    },
    merge: {
      server_name: "<< $SELF >>",
      server_tags: "<< $SELF >>",
      write_timeout: "retry",
      ...natsAccountsOf(manifest),
    },
  }
}

/**
 * Returns the chart's storage settings. They are templates, which Helm evaluates against the cluster. The
 * claims' template keeps the size that it has, because Kubernetes refuses to change it. The servers' storage
 * limit follows the real size of a volume, so that no log can be enlarged beyond it.
 */
function fileStore(manifest: Manifest): object {
  const [set, namespace] = [resourceNameOf(manifest, "nats"), namespaceOf(manifest)]
  const wanted = `"${serverVolumeSizeOf(manifest)}"`
  const templates = `lookup "apps/v1" "StatefulSet" "${namespace}" "${set}" | dig "spec" "volumeClaimTemplates" list`
  const claim = `lookup "v1" "PersistentVolumeClaim" "${namespace}" "${set}-js-${set}-0"`
  const size = `{{ with ${templates} }}{{ (first .).spec.resources.requests.storage | quote }}{{ else }}${wanted}{{ end }}`
  return {
    pvc: { merge: { spec: { resources: { requests: { storage: { $tplYaml: size } } } } } },
    maxSize: { $tplYaml: `{{ ${claim} | dig "status" "capacity" "storage" ${wanted} | quote }}` },
  }
}
