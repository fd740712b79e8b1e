import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net"
import type { Random } from "@lockstep/testing"

/** The conditions for traffic in one direction. */
export interface LinkConditions {
  /** Holds all traffic, as on a cut link, until the link is restored or the connection is closed. */
  readonly silent: boolean
  /** The added latency. */
  readonly delayMs: number
  /**
   * The fraction of chunks that are lost. As in TCP, a lost chunk and all later ones arrive after a
   * retransmission delay.
   */
  readonly loss: number
}

/** Towards the proxy's target, or back to its clients. */
export type Direction = "forth" | "back"

export const OPEN: LinkConditions = { silent: false, delayMs: 0, loss: 0 }

const RETRANSMISSION_MS = 200
const HELD_BYTES_MAX = 1024 ** 2

/** A TCP proxy to one loopback port. Its link can be cut, slowed and reset. */
export class TcpProxy implements AsyncDisposable {
  readonly #server: Server
  readonly #targetPort: number
  readonly #random: Random
  readonly #passages: Record<Direction, LinkConditions> = { forth: OPEN, back: OPEN }
  readonly #lines = new Set<ProxiedConnection>()
  /** Connections accepted while the link was cut. The target sees them only once the link is restored. */
  readonly #held = new Set<Socket>()

  private constructor(server: Server, targetPort: number, random: Random) {
    this.#server = server
    this.#targetPort = targetPort
    this.#random = random
    server.on("connection", (near) => this.#accept(near))
  }

  static async listen(targetPort: number, random: Random): Promise<TcpProxy> {
    const server = createServer({ noDelay: true })
    await new Promise<void>((resolve, reject) => {
      server.once("error", reject)
      server.listen(0, "127.0.0.1", resolve)
    })
    return new TcpProxy(server, targetPort, random)
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port // a TCP server
  }

  get connections(): number {
    return this.#lines.size
  }

  /** Applies to open and future connections. */
  set(direction: Direction, passage: LinkConditions): void {
    this.#passages[direction] = passage
    for (const line of this.#lines) line.flush()
    if (this.#isCut) return
    for (const near of this.#held) if (!near.destroyed) this.#dial(near)
    this.#held.clear()
  }

  /** Resets every connection, at both ends. */
  reset(): void {
    for (const line of this.#lines) line.reset()
    for (const near of this.#held) near.resetAndDestroy()
    this.#held.clear()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const closed = new Promise((resolve) => this.#server.close(resolve))
    this.reset()
    await closed
  }

  get #isCut(): boolean {
    return this.#passages.forth.silent || this.#passages.back.silent
  }

  #accept(near: Socket): void {
    near.on("error", ignore)
    if (this.#isCut) this.#held.add(near)
    else this.#dial(near)
  }

  #dial(near: Socket): void {
    const far = connect({ port: this.#targetPort, host: "127.0.0.1", noDelay: true })
    far.on("error", ignore)
    const line = new ProxiedConnection(near, far, this.#passages, this.#random)
    this.#lines.add(line)
    const leave = (): void => void (near.destroyed && far.destroyed && this.#lines.delete(line))
    near.once("close", leave)
    far.once("close", leave)
  }
}

/** One connection through the proxy. */
class ProxiedConnection {
  readonly #near: Socket
  readonly #far: Socket
  readonly #forth: Pipe
  readonly #back: Pipe

  constructor(
    near: Socket,
    far: Socket,
    passages: Readonly<Record<Direction, LinkConditions>>,
    random: Random,
  ) {
    this.#near = near
    this.#far = far
    this.#forth = new Pipe(near, far, () => passages.forth, random)
    this.#back = new Pipe(far, near, () => passages.back, random)
  }

  flush(): void {
    this.#forth.flush()
    this.#back.flush()
  }

  reset(): void {
    this.#near.resetAndDestroy()
    this.#far.resetAndDestroy()
  }
}

/** One direction of one connection. A close travels like data, so it does not cross a cut link. */
class Pipe {
  readonly #from: Socket
  readonly #to: Socket
  readonly #passage: () => LinkConditions
  readonly #random: Random
  readonly #queue: Array<{ readonly piece: Buffer | undefined; readonly dueMs: number }> = []
  #heldBytes = 0
  #lastDueMs = 0
  #timer: NodeJS.Timeout | undefined

  constructor(from: Socket, to: Socket, passage: () => LinkConditions, random: Random) {
    this.#from = from
    this.#to = to
    this.#passage = passage
    this.#random = random
    from.on("data", (piece: Buffer) => this.#receive(piece))
    from.once("close", () => this.#receive(undefined))
    to.on("drain", () => this.flush())
    to.once("close", () => {
      clearTimeout(this.#timer)
      this.#queue.length = 0
      from.resume()
    })
  }

  /** Forwards the chunks that are due. */
  flush(): void {
    const passage = this.#passage()
    for (let next = this.#queue[0]; next !== undefined && !passage.silent; next = this.#queue[0]) {
      const waitMs = next.dueMs - performance.now()
      if (waitMs > 0) {
        this.#timer ??= setTimeout(() => {
          this.#timer = undefined
          this.flush()
        }, waitMs)
        break
      }
      this.#queue.shift()
      if (next.piece === undefined) this.#to.destroySoon()
      else {
        this.#heldBytes -= next.piece.length
        if (!this.#to.destroyed) this.#to.write(next.piece)
      }
    }
    if (this.#heldBytes + this.#to.writableLength > HELD_BYTES_MAX && !this.#to.destroyed) this.#from.pause()
    else if (this.#from.isPaused()) this.#from.resume()
  }

  #receive(piece: Buffer | undefined): void {
    if (this.#to.destroyed) return
    const { delayMs, loss } = this.#passage()
    const onTheWayMs = delayMs + (this.#random.chance(loss) ? RETRANSMISSION_MS : 0)
    this.#lastDueMs = Math.max(this.#lastDueMs, performance.now() + onTheWayMs)
    this.#queue.push({ piece, dueMs: this.#lastDueMs })
    this.#heldBytes += piece?.length ?? 0
    this.flush()
  }
}

/** A failed connection also emits "close", which is handled instead. */
function ignore(): void {}
