import { type Partition, type Partitioning } from "@lockstep/core"
import type { CheckpointChanges } from "../protocol/checkpoint.ts"
import type { SplitView } from "../protocol/status.ts"
import { CatchUpRounds } from "./catch-up-rounds.ts"
import { Division, type DivisionPlan, type Share } from "./division.ts"
import type { CheckpointTransferSource } from "./transfer-replies.ts"

export type DividerOutput =
  /** Delete all rows that have been written for children. */
  | { readonly _tag: "Discard" }
  /** Add these rows to a child's unfinished checkpoint. They need not be durable. A row without bytes is deleted. */
  | { readonly _tag: "Write"; readonly child: Partition; readonly rows: CheckpointChanges["rows"] }
  /** Give each checkpoint its header, and make it the child's, unless the child has a checkpoint by now. */
  | { readonly _tag: "Complete"; readonly shares: ReadonlyArray<Share> }
  /** Give the protocol a `Checkpoint` input. */
  | { readonly _tag: "Checkpoint" }
  /** Call `step()` again soon. */
  | { readonly _tag: "Continue" }

interface DividerOptions extends Pick<DivisionPlan, "parent"> {
  readonly source: CheckpointTransferSource
  /** The position of the newest checkpoint in `source`, or 0. */
  readonly storedSeq: number
  readonly rowsPerStep: number
}

/** The work that a replica's other parts want from a divider. */
interface Wanted {
  /** The partitioning that an operator wants to be prepared. */
  readonly requested: Partitioning | undefined
  /** Whether a child of a partition that has divided has no checkpoint on this replica. */
  readonly lacksCheckpoint: boolean
}

/**
 * Decides when one replica derives the children of one of its partitions, and does so. It watches one instance of the
 * replica protocol, asks it only for checkpoints, and can be discarded at any time.
 */
export class Divider {
  readonly #options: DividerOptions
  /** The positions of the last checkpoint that the protocol has taken, and of the last one on disk. */
  #takenSeq: number
  #storedSeq: number
  /** The scan needs a stored checkpoint at or after `scansFrom`. */
  #running: { readonly division: Division; scansFrom: number; hasCaughtUp: boolean } | undefined
  /** Set while an operator wants the partition to be prepared. */
  #rounds: CatchUpRounds | undefined

  constructor(options: DividerOptions) {
    this.#options = options
    this.#takenSeq = this.#storedSeq = options.storedSeq
  }

  /** The number of partitions for which only the last changes remain to be done. */
  get preparedFor(): number | undefined {
    const isPrepared = this.#running?.hasCaughtUp === true && this.#rounds?.hasConverged === true
    return isPrepared ? this.#running?.division.plan.to : undefined
  }

  /** Call it for every `Persist` output of the protocol. */
  taken(changes: CheckpointChanges): void {
    this.#takenSeq = changes.seq
    this.#running?.division.follow(changes)
    this.#rounds?.taken(changes.rows.size)
  }

  /** Call it for every `Persisted` input of the protocol. */
  stored(seq: number): void {
    this.#storedSeq = seq
  }

  /** Does a small part of the work. Call it regularly, with a reading of a monotonic clock. */
  step(view: SplitView | undefined, wanted: Wanted, nowMs: number): ReadonlyArray<DividerOutput> {
    const isRequested = view !== undefined && (wanted.requested?.partitions ?? 0) > view.partitions
    const rounds = (this.#rounds = isRequested ? (this.#rounds ?? new CatchUpRounds()) : undefined)
    const outputs = this.#derive(view, rounds?.mayScan ? wanted : { ...wanted, requested: undefined })
    const isIdle = outputs.length === 0 && view?.state.phase._tag !== "Divided"
    return isIdle && rounds?.isDue(this.#running?.hasCaughtUp === true, nowMs)
      ? [{ _tag: "Checkpoint" }]
      : outputs
  }

  #derive(view: SplitView | undefined, wanted: Wanted): ReadonlyArray<DividerOutput> {
    const counts = view && countsOf(view, wanted)
    const plan = this.#running?.division.plan
    if (
      plan !== undefined &&
      (plan.from !== counts?.from || plan.to !== counts.to || plan.tags !== counts.tags)
    ) {
      this.#running = undefined
      return [{ _tag: "Discard" }, { _tag: "Continue" }]
    }
    if (view === undefined || counts === undefined) return []
    if (this.#running !== undefined) return this.#proceed(this.#running, view)
    const division = new Division({ parent: this.#options.parent, ...counts })
    if (this.#takenSeq === 0) division.skipScan()
    this.#running = { division, scansFrom: this.#takenSeq, hasCaughtUp: false }
    return [{ _tag: "Discard" }, { _tag: "Continue" }]
  }

  #proceed(
    running: { readonly division: Division; scansFrom: number; hasCaughtUp: boolean },
    { finalUpTo }: SplitView,
  ): ReadonlyArray<DividerOutput> {
    const [{ division }, { source, rowsPerStep }] = [running, this.#options]
    if (!division.hasScanned) {
      if (this.#storedSeq < running.scansFrom) return []
      if (!division.scan(source, this.#storedSeq, rowsPerStep)) running.scansFrom = this.#storedSeq + 1
      return [...writesOf(division), { _tag: "Continue" }]
    }
    if (division.catchUp(rowsPerStep)) return [...writesOf(division), { _tag: "Continue" }]
    running.hasCaughtUp = true
    const { handover } = division
    if (handover === undefined || handover.position > finalUpTo) return []
    const shares = division.finish(handover)
    this.#running = undefined
    return [...writesOf(division), { _tag: "Complete", shares }]
  }
}

/** Whether a partition has yet to divide this child off, or still has all its rows. */
export function mayDerive(
  parent: Partition,
  { partitions, state: { phase } }: SplitView,
  child: number,
): boolean {
  const from = phase._tag === "Divided" && phase.prunedSteps === 0 ? phase.attempt.from : partitions
  return child >= from && child % from === parent
}

/** Once pruning has begun, enough replicas have stored each child, and the others fetch it from them. */
function countsOf(
  { state: { phase }, partitions }: SplitView,
  { requested, lacksCheckpoint }: Wanted,
): Omit<DivisionPlan, "parent"> | undefined {
  if (phase._tag === "Divided") {
    const { from, to, tags } = phase.attempt
    return phase.prunedSteps === 0 && lacksCheckpoint ? { from, to, tags } : undefined
  }
  const { partitions: to = 0, tags = false } = requested ?? {}
  return to > partitions && to % partitions === 0 ? { from: partitions, to, tags } : undefined
}

function writesOf(division: Division): ReadonlyArray<DividerOutput> {
  return division.takeWrites().map(([child, rows]) => ({ _tag: "Write", child, rows }))
}
