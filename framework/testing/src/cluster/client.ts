import {
  CLIENT_CAPABILITY_MARKS,
  ClientId,
  type LockstepError,
  type Outcome,
  ReplicaId,
  type Roster,
  type ByteSlice,
} from "@lockstep/core"
import {
  type ClientInput,
  type ClientLimits,
  type ClientOutput,
  type ClientProtocol,
  type PartitionMembership,
  type Reads,
  type ReplicationMode,
  ReplicaContracts,
  type SubmittedCall,
} from "@lockstep/replication"
import type { SimulatedLog } from "./log.ts"
import { encodeCommandIdAsTraceparent } from "./command-trace.ts"
import type { SimulatedNetwork } from "./network.ts"
import type { Random } from "../scheduler/random.ts"
import type { EventSchedule } from "../scheduler/schedule.ts"

/**
 * Interval between the timer ticks that the client protocol receives while it has pending work. The
 * production client uses the same interval.
 */
const TICK_MS = 20
/** Like production, the client asks this often whether the log has a leader again. */
const ELECTION_POLL_MS = 200

/**
 * A command that a caller submits to a simulated client. The client sends `id` in the request's tracing
 * field, so that checkers can find the command in the log or journal.
 */
export interface SimulatedClientCommand {
  readonly id: string
  readonly type: string
  readonly member: string
  readonly key: string
  readonly args: ByteSlice
  /** Read consistency of a query, in modes that offer a choice. */
  readonly reads?: Reads | undefined
  readonly isLong?: boolean
}

/** The outcome of a submitted command, as its caller sees it. */
export type SimulatedCommandResult =
  | { readonly _tag: "Settled"; readonly outcome: Outcome; readonly seq: number | undefined }
  | { readonly _tag: "Failed"; readonly error: LockstepError }
  /** The client process crashed while the command was pending. */
  | { readonly _tag: "Abandoned" }

/**
 * Makes one simulated client use a different replication mode than the replicas. This simulates a client that
 * was built with a different version of the actor classes.
 */
export interface ClientModeOverride {
  readonly mode: ReplicationMode
  /**
   * Returns the encoded contract (a description of the classes and their replication mode) that `replica`
   * announces to this client. The client receives the contract just before the first reply from that replica.
   */
  statedBy(replica: ReplicaId): Uint8Array
}

interface SimulatedClientOptions {
  readonly name: string
  readonly caller?: string | undefined
  readonly mode: ReplicationMode
  readonly copy?: ClientModeOverride | undefined
  readonly membership: PartitionMembership
  readonly limits: ClientLimits
  /** If undefined, the client does not notice that the log has no leader. */
  readonly stretchMs?: number | undefined
  readonly schedule: EventSchedule
  readonly network: SimulatedNetwork
  readonly log: SimulatedLog
  readonly random: Random
  readonly toReplica: (from: string, replica: ReplicaId, bytes: Uint8Array) => void
  /** Returns whether the simulated NATS server believes that the replica is subscribed to client requests. */
  readonly isListening: (replica: ReplicaId) => boolean
  readonly copiedRoster: () => Roster
  readonly announcedRoster?: () => Roster | undefined
}

interface PendingCall extends SubmittedCall {
  readonly command: SimulatedClientCommand
  readonly settle: (settlement: SimulatedCommandResult) => void
}

/** A simulated client process. Runs the production client protocol, has its own clock, and can crash. */
export class SimulatedClient {
  readonly #options: SimulatedClientOptions
  readonly #pending = new Set<PendingCall>()
  #protocol: ClientProtocol<PendingCall>
  #contracts: ReplicaContracts | undefined
  #id: ClientId
  #incarnation = 0
  #flushing = false
  #ticking = false
  #awaitsLeader = false
  #clockRate = 1

  constructor(options: SimulatedClientOptions) {
    this.#options = options
    this.#id = this.#newId()
    this.#protocol = this.#newProtocol()
  }

  /** The client id to which replicas address their replies. The id changes each time the client restarts. */
  get id(): ClientId {
    return this.#id
  }

  get name(): string {
    return this.#options.name
  }

  get protocol(): ClientProtocol<unknown> {
    return this.#protocol
  }

  invoke(command: SimulatedClientCommand, settle: PendingCall["settle"]): void {
    const pending = this.#addPending(command, settle)
    this.#step({ _tag: "Submit", calls: [pending], nowMs: this.#nowMs() })
    if (this.#flushing) return
    this.#flushing = true
    this.#later(0, "flushes", () => {
      this.#flushing = false
      this.#step({ _tag: "Flush", nowMs: this.#nowMs() })
    })
  }

  /** Retries a command whose outcome is unknown, under its original command number. */
  retry(number: number, command: SimulatedClientCommand, settle: PendingCall["settle"]): void {
    const pending = this.#addPending(command, settle)
    this.#step({ _tag: "Retry", number, call: pending, nowMs: this.#nowMs() })
  }

  #addPending(command: SimulatedClientCommand, settle: PendingCall["settle"]): PendingCall {
    const { id, type, member, key, args, reads, isLong = false } = command
    // the sampling flag only matters in modes where all replicas execute and vote
    const trace = this.#options.mode.traits.executes === "all" ? encodeCommandIdAsTraceparent(id) : id
    const pending = { command, settle, type, member, key, args, trace, reads, isLong }
    this.#pending.add(pending)
    return pending
  }

  handleReply(from: string, bytes: Uint8Array): void {
    const { copy } = this.#options
    if (copy !== undefined) this.#contracts?.state(ReplicaId(from), copy.statedBy(ReplicaId(from)))
    this.#step({ _tag: "Reply", from, bytes, nowMs: this.#nowMs() })
  }

  /** Notifies the protocol that the connection was lost and restored. */
  reconnected(): void {
    this.#step({ _tag: "Reconnected", nowMs: this.#nowMs() })
  }

  /** Kills and restarts the process. All pending commands settle as `Abandoned`. */
  crash(): void {
    const pending = [...this.#pending]
    this.#pending.clear()
    this.#incarnation++
    this.#flushing = this.#ticking = this.#awaitsLeader = false
    this.#id = this.#newId()
    this.#protocol = this.#newProtocol()
    for (const { settle } of pending) settle({ _tag: "Abandoned" })
  }

  #step(input: ClientInput<PendingCall>): void {
    for (const output of this.#protocol.step(input)) this.#handleOutput(output)
    if (this.#ticking || !this.#protocol.busy) return
    this.#ticking = true
    this.#later(TICK_MS, "ticks", () => {
      this.#ticking = false
      this.#step({ _tag: "Tick", nowMs: this.#nowMs() })
    })
  }

  #handleOutput(output: ClientOutput<PendingCall>): void {
    switch (output._tag) {
      case "Append":
        return this.#append(output.token, output.bytes)
      case "SendToReplica":
        return this.#sendRequest(output)
      case "Settle":
        for (const [i, call] of output.calls.entries()) {
          const outcome = output.outcomes[i]
          if (call !== undefined && outcome !== undefined)
            this.#settle(call, { _tag: "Settled", outcome, seq: output.seq })
        }
        return undefined
      case "Fail":
        return this.#settle(output.call, { _tag: "Failed", error: output.error })
      case "Refresh":
        return this.#refreshRoster()
      case "Dissent":
      case "Late":
        return undefined
    }
  }

  /**
   * Sends a request to a replica. If the replica is down, the simulated NATS server usually drops the request
   * and reports "no responders" to the client.
   */
  #sendRequest({
    replica,
    bytes,
    token,
  }: ClientOutput<PendingCall> & { readonly _tag: "SendToReplica" }): void {
    const { name, random, network, isListening, toReplica } = this.#options
    if (token === undefined || isListening(replica) || random.chance(0.3))
      return toReplica(name, replica, bytes)
    const incarnation = this.#incarnation
    network.send("log", name, "nobody listens", "datagram", () => {
      if (incarnation === this.#incarnation) this.#step({ _tag: "NoResponders", token, nowMs: this.#nowMs() })
    })
  }

  #refreshRoster(): void {
    const { name, network, log, copiedRoster, announcedRoster } = this.#options
    const incarnation = this.#incarnation
    network.send(name, "log", "asks who votes", "datagram", () => {
      if (log.isUnavailable) return this.#awaitLeader()
      const [roster, proposed, isLogBusy] = [copiedRoster(), announcedRoster?.(), log.isBusy]
      network.send("log", name, "who votes", "datagram", () => {
        if (incarnation === this.#incarnation)
          this.#step({ _tag: "Roster", roster, proposed, isLogBusy, nowMs: this.#nowMs() })
      })
    })
  }

  #awaitLeader(): void {
    if (this.#options.stretchMs === undefined || this.#awaitsLeader) return
    this.#awaitsLeader = true
    this.#later(ELECTION_POLL_MS, "finds no leader", () => {
      this.#awaitsLeader = false
      this.#step({ _tag: "Leaderless", nowMs: this.#nowMs() })
      if (this.#protocol.busy) this.#refreshRoster()
    })
  }

  #append(token: number, bytes: Uint8Array): void {
    const { name, network, log } = this.#options
    const incarnation = this.#incarnation
    const source = `client.${this.#id}`
    // a publish is written once to one TCP connection, so it can be lost but not duplicated
    network.send(name, "log", "append", "connection", () =>
      log.enqueue(() => {
        const answer = log.append(name, source, bytes)
        if (answer === undefined) return
        network.send("log", name, "ack", "datagram", () => {
          if (incarnation !== this.#incarnation) return
          this.#step({ ...answer, token, nowMs: this.#nowMs() })
        })
      }),
    )
  }

  #settle(pending: PendingCall, settlement: SimulatedCommandResult): void {
    if (!this.#pending.delete(pending)) throw new Error(`call ${pending.command.id} was completed twice`)
    pending.settle(settlement)
  }

  #later(delayMs: number, label: string, action: () => void): void {
    const incarnation = this.#incarnation
    this.#options.schedule.after(delayMs, `${this.#options.name} ${label}`, () => {
      if (incarnation === this.#incarnation) action()
    })
  }

  #nowMs(): number {
    return this.#options.schedule.nowMs * this.#clockRate
  }

  #newId(): ClientId {
    const { name, caller } = this.#options
    return ClientId(`${caller ?? name}--${CLIENT_CAPABILITY_MARKS}${name}-${this.#incarnation}`)
  }

  #newProtocol(): ClientProtocol<PendingCall> {
    const { mode, copy, membership, limits, random, stretchMs = 0 } = this.#options
    this.#clockRate = random.pick([0.8, 1, 1, 1.25])
    const roster = this.#options.copiedRoster()
    const options = { ...membership, roster, client: this.#id, limits, stretchMs }
    if (copy === undefined) return mode.client<PendingCall>(options)
    this.#contracts = new ReplicaContracts(mode.replicas)
    return copy.mode.client<PendingCall>({ ...options, contracts: this.#contracts })
  }
}
