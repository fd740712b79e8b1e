import { setTimeout as sleep } from "node:timers/promises"
import { isSameMembership, type Partition, type ReplicaId, type Roster } from "@lockstep/core"
import {
  appendRosterChange,
  type Connection,
  type LogRef,
  LogUnavailable,
  proposeRoster,
  readRosterFromStreamMetadata,
  readStreamState,
  streamName,
} from "@lockstep/nats"
import {
  encodeCheckpointRequest,
  type MoveProgress,
  type MoveStep,
  type MoveView,
  nextMoveStep,
  type ReplicationMode,
} from "@lockstep/replication"
import { ask, HAND_OVER, MOVE } from "@lockstep/runtime"
import { truncateUnlessNeeded } from "../earlier/guarded-truncation.ts"
import { appendAsOperator } from "../logs/log-padding.ts"
import { copyUntilCurrent, MembershipConflict } from "./roster-commit.ts"

/**
 * A partition had not reached its new voters at the deadline.
 *
 * Effect: The move may have begun, and other partitions may have moved. This partition's old voters keep its files.
 *
 * Remedy: Keep all replicas running, remove the obstacle that the message names, and repeat the call.
 */
export class PlacementUnfinished extends Error {
  readonly _tag = "PlacementUnfinished"
  override readonly name = "PlacementUnfinished"
  /** The partition that has not finished its move. */
  readonly partition: Partition

  constructor(partition: Partition, obstacle: string) {
    super(
      `Partition ${partition} has not finished its move: ${obstacle}. Do not stop a replica yet. Once that is resolved, repeating the request continues the move.`,
    )
    this.partition = partition
  }
}

export interface MoveOptions {
  readonly mode: ReplicationMode
  readonly voters: ReadonlyArray<ReplicaId>
  /** Dead replicas that the operator has removed. An election does not wait for their data. */
  readonly lost: ReadonlyArray<ReplicaId>
  /** The time that one step may take. */
  readonly deadlineMs: number
  /** Called every few seconds while a step waits. */
  readonly onWait?: (obstacle: string) => void
}

type SettledRoster = Pick<MoveView, "roster" | "since" | "proposed" | "truncatedUpTo">

const POLL_MS = 50
const ANSWER_TIMEOUT_MS = 1000
const NOTICE_MS = 5000

/** Brings a partition of a placed group to its new voters. Rejects with PlacementUnfinished or MembershipConflict. */
export function movePartition(connection: Connection, log: LogRef, options: MoveOptions): Promise<void> {
  return new PartitionMove(connection, log, options).run()
}

/** The I/O around `nextMoveStep`. */
class PartitionMove {
  readonly #connection: Connection
  readonly #log: LogRef
  readonly #options: MoveOptions
  /** Undefined while the log may have a later roster than the metadata. */
  #current: SettledRoster | undefined
  #proposed: Roster | undefined
  #answers: ReadonlyMap<string, MoveProgress> = new Map()
  /** The replicas to ask. Those that have left stay here, because the question makes them delete their files. */
  readonly #members = new Set<ReplicaId>()
  /** The members that were not connected at the last question. */
  readonly #absent = new Set<string>()
  #requested: number | undefined
  #isTruncated = false
  #epoch = 0
  #stepStartMs = performance.now()
  #noticedMs = performance.now()

  constructor(connection: Connection, log: LogRef, options: MoveOptions) {
    this.#connection = connection
    this.#log = log
    this.#options = options
  }

  async run(): Promise<void> {
    for (;;) {
      const delay = this.#delay
      const step = await this.#advance(delay).catch((cause: unknown): MoveStep => {
        if (cause instanceof LogUnavailable)
          return { _tag: "Wait", why: `its log is unavailable (${cause.detail})` }
        throw cause
      })
      if (step._tag === "Done") return
      if (step._tag === "Reconfigure" || step._tag === "Truncate") continue
      if (delay === "overdue") throw new PlacementUnfinished(this.#log.partition, step.why)
      if (delay === "long") {
        this.#noticedMs = performance.now()
        this.#options.onWait?.(step.why)
      }
      await sleep(POLL_MS)
    }
  }

  get #delay(): MoveView["delay"] {
    if (performance.now() - this.#stepStartMs > this.#options.deadlineMs) return "overdue"
    return performance.now() - this.#noticedMs > NOTICE_MS ? "long" : "short"
  }

  async #advance(delay: MoveView["delay"]): Promise<MoveStep> {
    const { mode, voters, lost } = this.#options
    const current = this.#current ?? (await this.#settle())
    const earlier = this.#answers
    const progress = (this.#answers = await this.#ask(current.roster))
    const [absent, requested, isTruncated] = [this.#absent, this.#requested, this.#isTruncated]
    const view = { ...current, mode, progress, earlier, absent, lost, delay, requested, isTruncated }
    const step = nextMoveStep(voters, view)
    if (step._tag === "Reconfigure") return this.#reconfigure(step.roster)
    await this.#carryOut(step)
    return step
  }

  async #carryOut(step: Exclude<MoveStep, { readonly _tag: "Reconfigure" }>): Promise<void> {
    const [connection, log] = [this.#connection, this.#log]
    switch (step._tag) {
      case "Adopt":
        await this.#settle(step.roster)
        return
      case "HandOver":
        await ask(HAND_OVER, { connection, ...log }, step.to, { timeoutMs: POLL_MS })
        return
      case "Checkpoint": {
        const seq = await appendAsOperator(connection, log, encodeCheckpointRequest())
        this.#requested ??= seq
        return
      }
      case "Truncate":
        // An obstacle only makes the move slower.
        await truncateUnlessNeeded({ connection, log, mode: this.#options.mode }, step.below)
        this.#isTruncated = true
        this.#stepStartMs = performance.now()
        return
      case "Done":
        return proposeRoster(connection, log, undefined)
      case "Wait":
    }
  }

  async #reconfigure(next: Roster): Promise<MoveStep> {
    this.#current = undefined
    this.#proposed = next
    // Callers find the roster even if this process dies between the entry and its copy.
    await proposeRoster(this.#connection, this.#log, next)
    const result = await appendRosterChange(this.#connection, this.#log, next)
    const { roster } = await this.#settle()
    if (roster.epoch === next.epoch) return { _tag: "Reconfigure", roster }
    return {
      _tag: "Wait",
      why: `its log has not taken the new roster${result._tag === "Appended" ? "" : ` (${result.detail})`}`,
    }
  }

  /** Copies the log's roster, or a later `known` one, to the metadata. */
  async #settle(known?: Roster): Promise<SettledRoster> {
    const [connection, log, proposed] = [this.#connection, this.#log, this.#proposed]
    known ??= await readRosterFromStreamMetadata(connection, log)
    const roster = await copyUntilCurrent(connection, log, known, this.#options.mode)
    if (proposed !== undefined && roster.epoch >= proposed.epoch && !isSameMembership(roster, proposed))
      throw new MembershipConflict(log.partition, roster)
    const state = await readStreamState(connection, streamName(log.group, log.partition)).catch(
      () => undefined,
    )
    if (state?.isLed !== true || state.roster.epoch !== roster.epoch)
      throw new LogUnavailable(connection.nats.getServer(), "no leader confirms the roster")
    if (roster.epoch > this.#epoch) this.#stepStartMs = this.#noticedMs = performance.now()
    this.#epoch = roster.epoch
    const { rosterSince: since = state.lastSeq, proposedRoster, firstSeq } = state
    return (this.#current = { roster, since, proposed: proposedRoster, truncatedUpTo: firstSeq - 1 })
  }

  #ask({ epoch, voters, standbys }: Roster): Promise<ReadonlyMap<string, MoveProgress>> {
    const { group, partition } = this.#log
    for (const member of [...voters, ...standbys]) this.#members.add(member)
    const [replicas, absent] = [[...this.#members], this.#absent]
    absent.clear()
    return ask(
      MOVE,
      { connection: this.#connection, group },
      { partition, epoch },
      {
        replicas,
        timeoutMs: ANSWER_TIMEOUT_MS,
        onNoResponder: (replica) => void absent.add(replica),
        isEnough: (answers) => replicas.every((replica) => answers.has(replica) || absent.has(replica)),
      },
    )
  }
}
