import { findFreePorts } from "@lockstep/nats"
import { existsSync } from "node:fs"
import { type ClientHttp2Session, connect } from "node:http2"
import { join } from "node:path"
import type { Peer } from "../contender.ts"
import { findProgram, PeerMissing, PEERS_DIR, startProgram, startScript, versionOf } from "./program.ts"

const SDK = join(PEERS_DIR, "node_modules/@restatedev/restate-sdk/dist/index.js")
const SESSIONS = 4

/**
 * One virtual object per key, in its own process, called through the ingress of one server with default
 * settings.
 */
export async function startRestate(folder: string): Promise<Peer> {
  const restate = await startRestateService(folder, "restate-counter.ts", [])
  return {
    name: "Restate: virtual object",
    terms: { synced: "each write", copies: 1, executed: 1, takesTurns: true, about: restate.about },
    counter: (key) => () => restate.call(`/Counter/${key}/add`, 1),
    [Symbol.asyncDispose]: async () => restate[Symbol.asyncDispose](),
  }
}

/** A Restate server with one service. */
export interface RestateService extends AsyncDisposable {
  /** The version and the settings. */
  readonly about: string
  /** The port of the ingress, on loopback. */
  readonly port: number
  readonly serverPid: number
  readonly servicePid: number
  /** Calls a handler through the ingress, and resolves with its numeric result. */
  call(path: string, input: unknown): Promise<number>
}

/** Starts a server, and registers a script from this folder as its service. The script gets the SDK's path first. */
export async function startRestateService(
  folder: string,
  script: string,
  args: ReadonlyArray<string>,
): Promise<RestateService> {
  const command = findProgram("restate-server")
  if (!existsSync(SDK)) throw new PeerMissing("restate-server")
  const stack = new AsyncDisposableStack()
  try {
    const service = stack.use(await startScript(script, [SDK, ...args]))
    const [ingress, admin, node] = await findFreePorts(3)
    const server = await startProgram({
      command,
      args: ["--no-logo", "--base-dir", join(folder, "restate")],
      env: {
        RESTATE_LISTEN_MODE: "tcp",
        RESTATE_BIND_IP: "127.0.0.1",
        RESTATE_BIND_PORT: String(node),
        RESTATE_INGRESS__BIND_PORT: String(ingress),
        RESTATE_ADMIN__BIND_PORT: String(admin),
        // Keeps the server off the network. By default it sends telemetry, asks a public host for its own
        // address, and queries the cloud metadata service for Lambda credentials.
        RESTATE_DISABLE_TELEMETRY: "true",
        RESTATE_ADVERTISED_HOST: "127.0.0.1",
        AWS_EC2_METADATA_DISABLED: "true",
        RESTATE_LOG_FILTER: "warn",
      },
      ready: async () =>
        (await answers(`http://127.0.0.1:${admin}/health`)) &&
        (await answers(`http://127.0.0.1:${ingress}/restate/health`)),
    })
    stack.use(server)
    await register(`http://127.0.0.1:${admin}`, `http://127.0.0.1:${service.line}`)
    const client = stack.use(openIngress(ingress ?? 0))
    return {
      about: `server ${versionOf(command, /^restate-server (\S+)/)}, its defaults (one node, 24 partitions, its log synced); HTTP/2, ${SESSIONS} connections`,
      port: ingress ?? 0,
      serverPid: server.pid,
      servicePid: service.pid,
      call: client.call,
      [Symbol.asyncDispose]: () => stack.disposeAsync(),
    }
  } catch (cause) {
    await stack.disposeAsync()
    throw cause
  }
}

/** Connects to a server's ingress on loopback. */
export function openIngress(
  port: number,
): Disposable & { readonly call: <Result>(path: string, input: unknown) => Promise<Result> } {
  const sessions = Array.from({ length: SESSIONS }, () => connect(`http://127.0.0.1:${port}`))
  let next = 0
  return {
    call: (path, input) => post(sessions[next++ % SESSIONS], path, input),
    [Symbol.dispose]: () => sessions.forEach((session) => session.destroy()),
  }
}

/** Uses HTTP/2 directly, because Restate's client uses HTTP/1.1 with one connection per call in flight. */
function post<Result>(
  session: ClientHttp2Session | undefined,
  path: string,
  input: unknown,
): Promise<Result> {
  return new Promise((resolve, reject) => {
    if (session === undefined) throw new Error("there is no session")
    const stream = session.request({
      ":method": "POST",
      ":path": path,
      "content-type": "application/json",
    })
    let status: number | undefined
    let text = ""
    stream.setEncoding("utf8")
    stream.once("response", (headers) => (status = headers[":status"]))
    stream.on("data", (chunk: string) => (text += chunk))
    stream.once("error", reject)
    stream.once("end", () =>
      status === 200 ? resolve(JSON.parse(text)) : reject(new Error(`Restate answered ${status}: ${text}`)),
    )
    stream.end(JSON.stringify(input))
  })
}

async function answers(url: string): Promise<boolean> {
  const response = await fetch(url)
  await response.body?.cancel()
  return response.ok
}

async function register(admin: string, uri: string): Promise<void> {
  const response = await fetch(`${admin}/deployments`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ uri }),
  })
  if (!response.ok) throw new Error(`Restate rejected the service: ${await response.text()}`)
  await response.body?.cancel()
}
