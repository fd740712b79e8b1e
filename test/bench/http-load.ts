import { once } from "node:events"
import { connect, type Socket } from "node:net"
import type { Burst } from "./callers.ts"
import { percentile } from "./statistics.ts"

/** A POST that the load generator repeats. */
export interface Post {
  readonly port: number
  /** Returns the path that one connection uses. */
  readonly pathOf: (connection: number) => string
  /** ASCII text, or a function that returns the next request's. */
  readonly body: string | (() => string)
  /** Receives the body of each response. */
  readonly onBody?: (body: string) => void
  readonly headers?: ReadonlyArray<string>
}

/**
 * Sends requests in a closed loop, one at a time on each HTTP/1.1 connection. Uses plain sockets and prepared
 * bytes, because it shares the cores with the server. Rejects if any response is not 200.
 */
export async function sendLoad(
  post: Post,
  { connections, forMs }: { readonly connections: number; readonly forMs: number },
): Promise<Burst & { readonly requests: number }> {
  const open = Array.from({ length: connections }, (_, index) => new Connection(post, index))
  try {
    await Promise.all(open.map(({ socket }) => once(socket, "connect")))
    const took: Array<number> = []
    const startMs = performance.now()
    await Promise.all(open.map((connection) => connection.repeat(startMs + forMs, took)))
    const perSecond = (1000 * took.length) / (performance.now() - startMs)
    took.sort((a, b) => a - b)
    const [p50Ms, p99Ms, longestMs] = [percentile(took, 0.5), percentile(took, 0.99), percentile(took, 1)]
    return { requests: took.length, perSecond, p50Ms, p99Ms, longestMs }
  } finally {
    for (const { socket } of open) socket.destroy()
  }
}

const READ_BUFFER = Buffer.alloc(64 * 1024)

class Connection {
  readonly socket: Socket
  readonly #request: () => Buffer | string
  readonly #onBody: Post["onBody"]
  #received = ""
  #onResponse: (response: string) => void = () => undefined

  constructor({ port, pathOf, body, onBody, headers = [] }: Post, index: number) {
    const head = [
      `POST ${pathOf(index)} HTTP/1.1`,
      `Host: 127.0.0.1:${port}`,
      "Content-Type: application/json",
      ...headers,
    ].join("\r\n")
    const requestOf = (text: string): string => `${head}\r\nContent-Length: ${text.length}\r\n\r\n${text}`
    if (typeof body === "string") {
      const prepared = Buffer.from(requestOf(body))
      this.#request = () => prepared
    } else this.#request = () => requestOf(body())
    this.#onBody = onBody
    const onread = { buffer: READ_BUFFER, callback: (size: number) => this.#read(size) }
    this.socket = connect({ host: "127.0.0.1", port, noDelay: true, onread })
  }

  /** Adds the latency of each request to `took`. */
  repeat(untilMs: number, took: Array<number>): Promise<void> {
    return new Promise((resolve, reject) => {
      let sentMs = performance.now()
      this.#onResponse = (response) => {
        if (!response.startsWith("HTTP/1.1 200")) return reject(new Error(`The server answered: ${response}`))
        this.#onBody?.(response.slice(response.indexOf("\r\n\r\n") + 4))
        const nowMs = performance.now()
        took.push(nowMs - sentMs)
        sentMs = nowMs
        if (nowMs < untilMs) this.socket.write(this.#request())
        else resolve()
      }
      this.socket
        .once("error", reject)
        .once("close", () => reject(new Error("The server closed a connection.")))
      this.socket.write(this.#request())
    })
  }

  #read(size: number): boolean {
    const text = this.#received + READ_BUFFER.toString("latin1", 0, size)
    const bodyStart = text.indexOf("\r\n\r\n") + 4
    const length = /content-length: (\d+)/i.exec(text)?.[1]
    const isWhole =
      bodyStart > 3 &&
      (length === undefined ? text.endsWith("0\r\n\r\n") : text.length >= bodyStart + Number(length))
    this.#received = isWhole ? "" : text
    if (isWhole) this.#onResponse(text)
    return true
  }
}
