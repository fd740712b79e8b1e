import { ReplicaId } from "@lockstep/core"
import type { ReplicaInput, ReplicationMode } from "@lockstep/replication"
import type { ActorClass, ActorClient, ActorOptions, Client } from "lockstep"
import { HostGroup } from "../groups/hosts.ts"
import { withClientFilter, withReplicaInputs } from "./intercepted.ts"
import { type Wallet, walletIn } from "./wallet.ts"

/** Declares a test of a guarantee. */
export type Register = (title: string, test: () => Promise<void>) => void

export interface BankOptions {
  /** Timeout for conditions that must eventually hold. */
  readonly timeoutMs?: number
  /** The longest time for which `whilePeersLag` holds messages back. */
  readonly lagMs?: number
  readonly drainMs?: number
  /** If true, commands run once, as in production, and each batch must decode its actors again. */
  readonly reloads?: boolean
}

/** Test fixture: replicas that host wallets in one mode, and a client. */
export class Bank {
  readonly mode: ReplicationMode
  readonly actor: ActorClass<Wallet>
  readonly timeoutMs: number
  readonly #options: BankOptions
  readonly #stack = new AsyncDisposableStack()
  #opened: { readonly group: HostGroup; readonly client: Client } | undefined
  #lagsUntilMs = 0

  constructor(mode: ReplicationMode, options: BankOptions = {}) {
    this.mode = mode
    this.timeoutMs = options.timeoutMs ?? 60_000
    this.#options = options
    const lagging = withReplicaInputs(mode, () => {
      const held: Array<ReplicaInput> = []
      return (input) => {
        if (performance.now() >= this.#lagsUntilMs) return [...held.splice(0), input]
        if (input._tag !== "Peer") return [input]
        held.push(input)
        return []
      }
    })
    this.actor = walletIn(lagging)
  }

  async open(): Promise<void> {
    const { drainMs, reloads } = this.#options
    const hosting = {
      ...(drainMs !== undefined && { drainMs }),
      ...(reloads === true && ({ determinism: "guarded", actorBytesMax: 0 } as const)),
    }
    const group = this.#stack.use(await HostGroup.start([this.actor], { hosting }))
    this.#opened = { group, client: this.#stack.use(await group.connect()) }
  }

  close(): Promise<void> {
    return this.#stack.disposeAsync()
  }

  /**
   * Returns one wallet through several clients. Each client is cut off from a different replica, so only a
   * primary can serve them all.
   */
  scattered(key: string, options?: ActorOptions): Promise<ReadonlyArray<ActorClient<Wallet>>> {
    return Promise.all(
      this.group.names.map(async (unreachable) => {
        const mode = withClientFilter(this.mode, {
          output: (output) =>
            output._tag === "SendToReplica" &&
            output.replica === unreachable &&
            unreachable !== this.group.primary
              ? { ...output, replica: ReplicaId("nobody") }
              : output,
        })
        const wallet = this.#stack.use(await this.group.connect()).actor(walletIn(mode), key, options)
        await wallet.balance() // makes the client pick a replica
        return wallet
      }),
    )
  }

  /** Holds back messages between replicas until `work` finishes or `lagMs` passes. */
  async whilePeersLag<Result>(work: () => Promise<Result>): Promise<Result> {
    this.#lagsUntilMs = performance.now() + (this.#options.lagMs ?? 200)
    try {
      return await work()
    } finally {
      this.#lagsUntilMs = 0
      if (this.mode.traits.executes === "primary") await this.group.inSync()
    }
  }

  get group(): HostGroup {
    return this.#open.group
  }

  wallet(key: string, options?: ActorOptions): ActorClient<Wallet> {
    return this.#open.client.actor(this.actor, key, options)
  }

  /** Restarts a replica. Resolves once another replica can be stopped without data loss. */
  async bringBack(replica: string): Promise<void> {
    await this.group.startAll([replica])
    if (this.mode.traits.executes === "primary") await this.group.inSync()
  }

  get #open() {
    if (this.#opened === undefined) throw new Error("the bank is not open yet")
    return this.#opened
  }
}

/**
 * Returns the error of a call that should fail. A result is wrapped, so that it matches no expected error.
 */
export async function errorOf(call: Promise<unknown>): Promise<unknown> {
  try {
    return { returned: await call }
  } catch (error) {
    return error
  }
}
