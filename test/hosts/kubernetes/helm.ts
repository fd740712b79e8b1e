// A stand-in for `helm upgrade --install … -f VALUES`, for a lab without the NATS chart. It runs plain
// nats-servers with the values' accounts, certificates and readiness probe, under the chart's names.
import { execFileSync } from "node:child_process"
import { readFileSync } from "node:fs"
import { parse } from "yaml"

const values = parse(readFileSync(process.argv[process.argv.indexOf("-f") + 1] ?? "", "utf8"))
const { fullnameOverride: name, namespaceOverride: namespace, config, container, podTemplate, tlsCA } = values
const selector = { "app.kubernetes.io/instance": name }

function serverConfig(): string {
  const ca = { ca_file: `${tlsCA.dir}/${tlsCA.key}` }
  const cluster = { name, port: config.cluster.port, no_advertise: true, ...config.cluster.merge }
  const settings = {
    port: config.nats.port,
    http_port: 8222,
    pid_file: "/var/run/nats/nats.pid",
    tls: { ...ca, ...config.nats.tls.merge },
    cluster: { ...cluster, tls: { ...ca, ...config.cluster.tls.merge } },
    jetstream: { store_dir: "/data", ...config.jetstream.merge },
    ...config.merge,
  }
  return JSON.stringify(settings, undefined, 2).replaceAll(/"<< (.+?) >>"/g, "$1")
}

function podSpec(): object {
  const folders = {
    config: "/etc/nats-config",
    pid: "/var/run/nats",
    tls: tlsCA.dir,
    [`${name}-js`]: "/data",
  }
  const volumeMounts = Object.entries(folders).map(([volume, mountPath]) => ({ name: volume, mountPath }))
  const server = {
    name: "nats",
    image: `${container.image.repository}:${container.image.tag}`,
    args: ["--config", "/etc/nats-config/nats.conf"],
    env: Object.entries(container.env).map(([variable, value]) =>
      Object.assign({ name: variable }, typeof value === "string" ? { value } : value),
    ),
    readinessProbe: { ...container.patch[0].value, periodSeconds: 3 },
    securityContext: container.merge.securityContext,
    volumeMounts,
  }
  const reloader = { name: "reloader", image: "natsio/nats-server-config-reloader", ...values.reloader.merge }
  return {
    ...podTemplate.merge.spec,
    containers: [server, { ...reloader, volumeMounts }],
    volumes: [
      { name: "config", configMap: { name: `${name}-config` } },
      { name: "pid", emptyDir: {} },
      { name: "tls", secret: { secretName: tlsCA.secretName } },
    ],
  }
}

const claim = { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "1Gi" } } }
const set = {
  serviceName: `${name}-headless`,
  replicas: config.cluster.replicas,
  podManagementPolicy: "Parallel",
  selector: { matchLabels: selector },
  template: { metadata: { labels: { ...selector, ...podTemplate.merge.metadata.labels } }, spec: podSpec() },
  volumeClaimTemplates: [{ metadata: { name: `${name}-js` }, spec: claim }],
}
const ports = [{ port: config.nats.port }]
const items = [
  {
    apiVersion: "v1",
    kind: "ConfigMap",
    metadata: { name: `${name}-config` },
    data: { "nats.conf": serverConfig() },
  },
  { apiVersion: "v1", kind: "Service", metadata: { name }, spec: { selector, ports } },
  { apiVersion: "apps/v1", kind: "StatefulSet", metadata: { name }, spec: set },
]
execFileSync("kubectl", ["apply", "-n", namespace, "-f", "-"], {
  input: JSON.stringify({ apiVersion: "v1", kind: "List", items }),
  stdio: ["pipe", "inherit", "inherit"],
})
