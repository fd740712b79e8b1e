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
  truncateLog,
} from "@lockstep/nats"
import {
  encodeCheckpointRequest,
  type MoveStep,
  nextMoveStep,
  type ReplicationMode,
} from "@lockstep/replication"
import { agree, ask, HAND_OVER, MOVE, type MoveAnswer, until } from "@lockstep/runtime"
import { readCertificates } from "../logs/log-certificates.ts"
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

const POLL_MS = 50
const ANSWER_TIMEOUT_MS = 1000
const NOTICE_MS = 5000
const CERTIFICATE_POLL_MS = 200
/** A primary's log has a renewal among this many last entries. */
const RENEWAL_ENTRIES = 100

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
  #current: { readonly roster: Roster; readonly since: number } | undefined
  #proposed: Roster | undefined
  #answers: ReadonlyMap<string, MoveAnswer> = new Map()
  /** The replicas to ask. Those that have left stay here, because the question makes them delete their files. */
  readonly #members = new Set<ReplicaId>()
  /** The members that were not connected at the last question. */
  readonly #absent = new Set<string>()
  #isShortened = false
  #epoch = 0
  #stepStartMs = performance.now()
  #noticedMs = performance.now()

  constructor(connection: Connection, log: LogRef, options: MoveOptions) {
    this.#connection = connection
    this.#log = log
    this.#options = options
  }

  async run(): Promise<void> {
    const { deadlineMs, onWait } = this.#options
    for (;;) {
      const isSlow = performance.now() - this.#noticedMs > NOTICE_MS
      const step = await this.#advance(isSlow ? "slow" : "timely").catch((cause: unknown): MoveStep => {
        if (cause instanceof LogUnavailable)
          return { _tag: "Wait", why: `its log is unavailable (${cause.detail})` }
        throw cause
      })
      if (step._tag === "Done") return
      if (step._tag === "Reconfigure") continue
      if (performance.now() - this.#stepStartMs > deadlineMs)
        throw new PlacementUnfinished(this.#log.partition, step.why)
      if (isSlow) {
        this.#noticedMs = performance.now()
        onWait?.(step.why)
      }
      await sleep(POLL_MS)
    }
  }

  async #advance(pace: "slow" | "timely"): Promise<MoveStep> {
    const [connection, log, { mode, voters }] = [this.#connection, this.#log, this.#options]
    const { roster, since } = this.#current ?? (await this.#settle())
    const earlier = this.#answers
    const progress = (this.#answers = await this.#ask(roster))
    const later = this.#reportedAfter(roster)
    if (later !== undefined) {
      await this.#settle(later)
      return { _tag: "Wait", why: "the stream's metadata lacks the latest roster" }
    }
    const lost = pace === "slow" ? this.#options.lost : []
    const step = nextMoveStep(voters, { mode, roster, since, progress, earlier, lost })
    if (
      step._tag === "Reconfigure" &&
      !this.#isShortened &&
      voters.some((voter) => !this.#members.has(voter))
    ) {
      this.#isShortened = true
      await this.#shortenLog(roster)
      return this.#advance("timely")
    }
    if (step._tag === "Reconfigure") return this.#reconfigure(step.roster)
    if (step._tag === "HandOver")
      await ask(HAND_OVER, { connection, ...log }, step.to, { timeoutMs: POLL_MS })
    if (step._tag === "Checkpoint" && pace === "slow")
      await appendAsOperator(connection, log, encodeCheckpointRequest())
    if (step._tag === "Done") await proposeRoster(connection, log, undefined)
    return step
  }

  /** A new replica replays a complete log, however long. Truncation makes it copy a checkpoint instead. */
  async #shortenLog(roster: Roster): Promise<void> {
    const [connection, log, { mode, deadlineMs }] = [this.#connection, this.#log, this.#options]
    const able = roster.voters.filter(
      (voter) => !this.#absent.has(voter) && this.#answers.get(voter)?.obstacle === undefined,
    )
    const isVoted = mode.traits.decides === "votes"
    const from = isVoted
      ? await appendAsOperator(connection, log, encodeCheckpointRequest())
      : Math.max(1, slowestOf(this.#answers) - RENEWAL_ENTRIES)
    const { certificates, firstSeq } = await until(() => readCertificates(connection, log, mode, from), {
      timeoutMs: able.length >= mode.holders ? deadlineMs : 0,
      intervalMs: CERTIFICATE_POLL_MS,
      isDone: (found) => !isVoted || found.certificates.durable !== undefined,
    })
    // Voters that lag keep their entries.
    const below = Math.min(certificates.durable?.seq ?? 0, slowestOf(await this.#ask(roster)))
    if (below > firstSeq) await truncateLog(connection, log, below)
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
  async #settle(known?: Roster): Promise<{ readonly roster: Roster; readonly since: number }> {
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
    return (this.#current = { roster, since: state.rosterSince ?? state.lastSeq })
  }

  #ask({ epoch, voters, standbys }: Roster): Promise<ReadonlyMap<string, MoveAnswer>> {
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

  /** Returns a later roster that a quorum of the voters has. Its entry may be truncated, and was never copied. */
  #reportedAfter({ epoch, voters }: Roster): Roster | undefined {
    const later = voters.flatMap((voter) => {
      const { roster } = this.#answers.get(voter) ?? {}
      return roster !== undefined && roster.epoch > epoch ? [[voter, roster] as const] : []
    })
    return agree(new Map(later), this.#options.mode.quorum)
  }
}

function slowestOf(answers: ReadonlyMap<string, MoveAnswer>): number {
  return Math.min(...Array.from(answers.values(), ({ applied }) => applied))
}
