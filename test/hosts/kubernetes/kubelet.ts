// A stand-in for the kubelet, the scheduler and a storage driver. It runs every pod on this machine. It must
// start in its own PID and mount namespaces, so that the pods and their networks end when it ends.
import { execFileSync } from "node:child_process"
import { createReadStream, mkdirSync, readFileSync } from "node:fs"
import { createServer } from "node:https"
import { type WebSocket, WebSocketServer } from "ws"
import { call, type Claim, pathOf, type Pod, watch } from "./api.ts"
import { BRIDGE_ADDRESS, LAB } from "./layout.ts"
import { NODE_NAME, PodRunner } from "./pod.ts"

const PORT = 10_250
/** The channels of Kubernetes' WebSocket protocol for `kubectl exec`. */
const CHANNEL = { stdin: 0, stdout: 1, stderr: 2, status: 3, close: 255 }

const runners = new Map<string, PodRunner>()

function onPod(pod: Pod, type: string): void {
  const { uid, deletionTimestamp, deletionGracePeriodSeconds = 0 } = pod.metadata
  if (type === "ADDED") runners.set(uid, new PodRunner(pod))
  // A repeated deletion of a pod can remove its successor, which then never had a timestamp.
  if (type === "DELETED" || deletionTimestamp !== undefined)
    runners.get(uid)?.stop(deletionGracePeriodSeconds)
  if (type === "DELETED") runners.delete(uid)
}

/** Binds a new claim to an empty folder, and confirms each new size. The size is not enforced. */
async function provision({ metadata, spec, status }: Claim): Promise<void> {
  const { storage } = spec.resources.requests
  if (metadata.deletionTimestamp !== undefined || status.capacity?.storage === storage) return
  const path = pathOf("persistentvolumeclaims", metadata)
  mkdirSync(LAB.volume(metadata.uid), { recursive: true })
  await call("PATCH", path, { spec: { volumeName: metadata.uid } })
  await call("PATCH", `${path}/status`, { status: { phase: "Bound", capacity: { storage } } })
}

/** Parses a URL of the kubelet's API: /VERB/NAMESPACE/POD/CONTAINER. */
function targetOf(url = "") {
  const { pathname, searchParams } = new URL(url, "https://kubelet")
  const [, , namespace, name = "", container = ""] = pathname.split("/")
  const runner = [...runners.values()].find(
    ({ pod: { metadata } }) => metadata.name === name && metadata.namespace === namespace,
  )
  return { name, container, runner, query: searchParams }
}

function serveExec(socket: WebSocket, url?: string): void {
  const { runner, container, query } = targetOf(url)
  const send = (channel: number, data: Buffer) => socket.send(Buffer.concat([Buffer.of(channel), data]))
  const finish = (code: number) => {
    const details = { causes: [{ reason: "ExitCode", message: String(code) }] }
    const status =
      code === 0 ? { status: "Success" } : { status: "Failure", reason: "NonZeroExitCode", details }
    send(CHANNEL.status, Buffer.from(JSON.stringify(status)))
    socket.close(1000)
  }
  const child = runner?.container(container)?.exec(query.getAll("command"))
  if (child === undefined) return finish(126)
  child.stdin.on("error", () => undefined) // the command need not read its input
  if (!query.has("input")) child.stdin.end()
  socket.on("error", () => undefined) // as in a cluster, the command outlives its connection
  socket.on("message", (data: Buffer) => {
    if (data[0] === CHANNEL.stdin) child.stdin.write(data.subarray(1))
    if (data[0] === CHANNEL.close) child.stdin.end()
  })
  for (const name of ["stdout", "stderr"] as const)
    child[name].on("data", (data) => send(CHANNEL[name], data))
  child.on("close", (code) => finish(code ?? 137))
}

const tls = { cert: readFileSync(LAB.certificate), key: readFileSync(LAB.certificateKey) }
const server = createServer(tls, (request, response) => {
  const { name, container } = targetOf(request.url) // `kubectl logs`
  createReadStream(LAB.log(`${name}-${container}`))
    .on("error", () => response.end())
    .pipe(response)
}).listen(PORT, BRIDGE_ADDRESS)
new WebSocketServer({ server }).on("connection", (socket, request) => serveExec(socket, request.url))

execFileSync("mount", ["-t", "tmpfs", "tmpfs", "/run/netns"])
await call("POST", "nodes", {
  metadata: { name: NODE_NAME },
  status: {
    addresses: [{ type: "InternalIP", address: BRIDGE_ADDRESS }],
    daemonEndpoints: { kubeletEndpoint: { Port: PORT } },
  },
})
const refreshFiles = () => runners.forEach((runner) => void runner.refreshFiles())
await Promise.all([
  watch("pods", onPod),
  watch("persistentvolumeclaims", (claim: Claim) => void provision(claim)),
  watch("secrets", refreshFiles),
  watch("configmaps", refreshFiles),
])
