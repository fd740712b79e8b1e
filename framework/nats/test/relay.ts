import { type AddressInfo, connect, createServer, type Socket } from "node:net"
import { setTimeout as sleep } from "node:timers/promises"

/** A line to a server that a test can do things to. */
export interface Relay extends AsyncDisposable {
  readonly url: string
  /** How many connections were made through it. */
  readonly connections: number
  /** That it took from the server. */
  readonly receivedBytes: number
  /** Of these, what it has passed on. */
  readonly deliveredBytes: number
  /** That it gave to the server. */
  readonly sentBytes: number
  /**
   * As a firewall does: nothing comes through the connections that are open, and nobody says so. New ones are
   * well.
   */
  forget(): void
}

/** `bytesPerSecond`: of each direction. */
export async function relayTo(target: string, bytesPerSecond = Infinity): Promise<Relay> {
  const open = new Set<Socket>()
  const far: Array<Socket> = []
  const server = createServer({ noDelay: true }, (near) => {
    const away = connect({ port: Number(new URL(target).port), host: "127.0.0.1", noDelay: true })
    far.push(away)
    for (const [from, to] of [
      [near, away],
      [away, near],
    ] as const) {
      open.add(from)
      from.on("error", () => undefined).on("close", () => to.destroy())
      if (bytesPerSecond === Infinity) from.pipe(to)
      else void carry(from, to, bytesPerSecond)
    }
  })
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve))
  return {
    url: `nats://127.0.0.1:${(server.address() as AddressInfo).port}`,
    get connections() {
      return far.length
    },
    get receivedBytes() {
      return far.reduce((sum, { bytesRead }) => sum + bytesRead, 0)
    },
    get deliveredBytes() {
      return [...open].reduce((sum, socket) => sum + (far.includes(socket) ? 0 : socket.bytesWritten), 0)
    },
    get sentBytes() {
      return far.reduce((sum, { bytesWritten }) => sum + bytesWritten, 0)
    },
    forget() {
      for (const socket of open) socket.unpipe().pause()
    },
    async [Symbol.asyncDispose]() {
      for (const socket of open) socket.destroy()
      await new Promise((resolve) => server.close(resolve))
    },
  }
}

async function carry(from: Socket, to: Socket, bytesPerSecond: number): Promise<void> {
  try {
    for await (const chunk of from as AsyncIterable<Buffer>)
      for (let at = 0; at < chunk.length; at += PART_BYTES) {
        const part = chunk.subarray(at, at + PART_BYTES)
        to.write(part)
        await sleep((part.length / bytesPerSecond) * 1000)
      }
  } catch {
    // it was given up
  }
}

const PART_BYTES = 4096
