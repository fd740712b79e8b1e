import { SERVER_VERSION_MIN } from "@lockstep/nats"
import { natsAccountsOf } from "../keys/permissions.ts"
import { type Manifest, natsServerUrlOf } from "../manifest/manifest.ts"
import { CA_FILE_NAME } from "./credentials.ts"
import {
  HARDENED_CONTAINER_SPEC,
  HARDENED_POD_SPEC,
  kubernetesLabelsOf,
  resourceNameOf,
  namespaceOf,
  statefulSetNumberingOf,
  STARTUP_PROBE_TIMING,
  podPlacement,
  POD_INDEX_ENV_SOURCE,
  toKubernetesQuantity,
} from "./pods.ts"
import { serverReadinessCommand } from "./server-readiness.ts"

/**
 * Returns the Helm values that deploy the manifest's servers with the official NATS chart. A string of the
 * form `<< … >>` is the chart's syntax for inserting unquoted text, such as a variable reference, into the
 * server configuration.
 */
export function natsChartValues(manifest: Manifest): object {
  const { servers } = manifest.log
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
      image: { tag: `${SERVER_VERSION_MIN}-alpine` },
      // the chart sorts these variables, and each can refer only to earlier ones; the server parses them as
      // configuration, hence the quotes
      env: {
        POD_INDEX: POD_INDEX_ENV_SOURCE,
        SELF: `"${own}"`,
        SELF_CERT: `"${CERTIFICATES_DIR}/server-${own}.pem"`,
        SELF_KEY: `"${CERTIFICATES_DIR}/server-${own}.key"`,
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

function config(manifest: Manifest): object {
  const { servers, maxBytes } = manifest.log
  const certificate = { cert_file: "<< $SELF_CERT >>", key_file: "<< $SELF_KEY >>", timeout: 5 }
  return {
    nats: { port: servers[0]?.port, tls: { enabled: true, merge: certificate } },
    cluster: {
      enabled: servers.length > 1,
      replicas: servers.length,
      port: servers[0]?.routePort,
      tls: { enabled: true, merge: { ...certificate, verify_cert_and_check_known_urls: true } },
      // use the host names in the certificates
      merge: { routes: servers.map(({ host, routePort }) => natsServerUrlOf({ host, port: routePort })) },
    },
    jetstream: {
      enabled: true,
      fileStore: { pvc: { size: toKubernetesQuantity(1.25 * manifest.partitions * maxBytes + SPARE_BYTES) } },
      merge: { sync_interval: "always" },
    },
    merge: { server_name: "<< $SELF >>", write_timeout: "retry", ...natsAccountsOf(manifest) },
  }
}
