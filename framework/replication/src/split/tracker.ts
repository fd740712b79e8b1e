import {
  type GroupName,
  invariant,
  Ownership,
  type Partition,
  type Partitioning,
  partitionOf,
  PARTITIONS_MAX,
  STATE_TREE_BUCKET_COUNT,
} from "@lockstep/core"
import type { TransactionalOutbox } from "../outbox/outbox.ts"
import type { SplitAttempt, SplitCommand } from "./entry.ts"
import {
  decodeSplitState,
  encodeSplitState,
  type Handover,
  lastAttemptOf,
  NO_SPLITS,
  type SplitPhase,
  type SplitState,
} from "./state.ts"

// Replicas must agree on what a step of pruning deletes. Change these limits only with `SEMANTICS_VERSION`.
const PRUNED_ROWS_PER_STEP = 1000
const PRUNED_BUCKETS_PER_STEP = 512

interface SplitTrackerOptions {
  readonly group: GroupName
  readonly partition: Partition
  /** The number of partitions that the group was created with. Default: 1. */
  readonly partitions?: number
  readonly tags?: boolean | undefined
}

type ActorTest = (actor: { readonly type: string; readonly key: string }) => boolean

/** The part of a split that depends on the replication mode. */
export interface SplitHost {
  /** Describes the partition at the entry or record that divides it into `to`. */
  handOver(to: number): Omit<Handover, "splitRow" | "outbox">
  /** Returns a function that deletes one bucket's actors that pass the test, and returns their number. */
  prunerOf(isGone: ActorTest): (bucket: number) => number
  /** Deletes the tombstones that pass the test, and returns their number. */
  pruneTombstones(isGone: ActorTest): number
}

/**
 * Applies an operator's split commands to one partition and its outbox. The mode calls it between two steps of the
 * outbox, and stores its row together with the rows of the next step.
 *
 * ```
 * Open ── Hold ──▶ Held ── Split ──▶ Divided ── Prune, … ──▶ Open
 *                    └──── Release ──▶ Open
 * ```
 */
export class SplitTracker {
  readonly #options: SplitTrackerOptions
  readonly #outbox: TransactionalOutbox | undefined
  #state = NO_SPLITS
  #ownership: Ownership | undefined
  #isChanged = false

  constructor(options: SplitTrackerOptions, outbox: TransactionalOutbox | undefined) {
    this.#options = options
    this.#outbox = outbox
    this.#ownership = Ownership.of(options.partition, options)
  }

  get state(): SplitState {
    return this.#state
  }

  /** The group's number of partitions, as far as this partition's own actors are concerned. */
  get partitions(): number {
    return this.#state.partitions ?? this.#options.partitions ?? 1
  }

  get partitioning(): Partitioning {
    const { partitions, decision } = this.#state
    return {
      partitions: this.partitions,
      tags: partitions === undefined ? this.#options.tags : decision?.tags,
    }
  }

  get ownership(): Ownership | undefined {
    return this.#ownership
  }

  /** Whether the rows of the children's actors must stay as they are. Their tombstones do not expire either. */
  get isDivided(): boolean {
    return this.#state.phase._tag === "Divided"
  }

  /** Whether the partition is held, and the receivers have acknowledged all that it had sent over the held channels. */
  get isDrained(): boolean {
    return this.#state.phase._tag === "Held" && this.#outbox?.splits.isDrained !== false
  }

  /** Takes a row that storage already has, or its absence. Throws Malformed. */
  load(row: Uint8Array | undefined): void {
    const state = row === undefined ? NO_SPLITS : decodeSplitState(row)
    const [before, { phase }] = [this.#state.phase, state]
    // The outbox freezes all its rows again for another handover object, and a backup loads each step of pruning.
    const isSameDivision =
      before._tag === "Divided" && phase._tag === "Divided" && before.attempt.number === phase.attempt.number
    this.#become(isSameDivision ? { ...state, phase: { ...phase, handover: before.handover } } : state)
    this.#isChanged = false
  }

  /** Returns the row, if it has changed since the last call. */
  takeChange(): Uint8Array | undefined {
    if (!this.#isChanged) return undefined
    this.#isChanged = false
    return encodeSplitState(this.#state)
  }

  /** Returns the number of rows that the command has deleted, or undefined if it has had no effect. */
  apply(command: SplitCommand, host: SplitHost): number | undefined {
    const { phase } = this.#state
    switch (command._tag) {
      case "Hold":
        return this.#mayHold(command.attempt) ? this.#hold(command.attempt) : undefined
      case "Split": {
        const isOwn = phase._tag === "Held" && phase.attempt.group === this.#options.group
        if (!isOwn || phase.attempt.number !== command.attempt || !this.isDrained) return undefined
        return this.#divide(phase.attempt, host)
      }
      case "Release":
        return this.#release(command)
      case "Prune":
        if (phase._tag !== "Divided" || phase.attempt.number !== command.attempt) return undefined
        return phase.prunedSteps === command.step ? this.#prune(phase, host) : undefined
    }
  }

  #mayHold({ group, number, from, to }: SplitAttempt): boolean {
    const { phase } = this.#state
    if (number <= lastAttemptOf(this.#state, group) || phase._tag === "Divided") return false
    if (phase._tag === "Held" && phase.attempt.group !== group) return false
    const isMultiple = from < to && to <= PARTITIONS_MAX && to % from === 0
    return isMultiple && (group !== this.#options.group || from === this.partitions)
  }

  #hold(attempt: SplitAttempt): number {
    const attempts = this.#attemptsWith(attempt.group, attempt.number)
    this.#become({ ...this.#state, attempts, phase: { _tag: "Held", attempt } })
    return 0
  }

  #release({
    group,
    attempt,
    partitions,
    tags,
  }: SplitCommand & { readonly _tag: "Release" }): number | undefined {
    const state = this.#state
    const held = state.phase._tag === "Held" && state.phase.attempt.group === group ? state.phase : undefined
    const last = lastAttemptOf(state, group)
    if (attempt < last || (attempt === last && held === undefined)) return undefined
    const isOwn = group === this.#options.group
    if (!isOwn) this.#outbox?.splits.raiseLink(group, { partitions, tags })
    this.#become({
      ...state,
      attempts: this.#attemptsWith(group, attempt),
      ...(held && { phase: { _tag: "Open" } }),
      ...(held && isOwn && { decision: { ...held.attempt, number: attempt, to: held.attempt.from } }),
    })
    return 0
  }

  #divide(attempt: SplitAttempt, host: SplitHost): number {
    invariant(attempt.from === this.partitions, "a partition divides under the count that it was held with")
    const shared = { ...this.#state, partitions: attempt.to, decision: attempt }
    const handover = {
      ...host.handOver(attempt.to),
      splitRow: encodeSplitState({ ...shared, phase: { _tag: "Open" } }),
      outbox: this.#outbox?.splits.handOver({ partitions: attempt.to, tags: attempt.tags }),
    }
    this.#become({ ...shared, phase: { _tag: "Divided", attempt, handover, prunedSteps: 0, nextBucket: 0 } })
    return 0
  }

  #prune(phase: SplitPhase & { readonly _tag: "Divided" }, host: SplitHost): number {
    const isGone = this.#goesToChildIn(phase.attempt)
    const pruneBucket = host.prunerOf(isGone)
    const end = Math.min(phase.nextBucket + PRUNED_BUCKETS_PER_STEP, STATE_TREE_BUCKET_COUNT)
    let { nextBucket } = phase
    let rows = this.#outbox?.splits.prune(PRUNED_ROWS_PER_STEP) ?? 0
    while (rows < PRUNED_ROWS_PER_STEP && nextBucket < end) rows += pruneBucket(nextBucket++)
    if (nextBucket < STATE_TREE_BUCKET_COUNT) {
      this.#become({ ...this.#state, phase: { ...phase, prunedSteps: phase.prunedSteps + 1, nextBucket } })
      return rows
    }
    rows += host.pruneTombstones(isGone)
    this.#become({ ...this.#state, phase: { _tag: "Open" } })
    return rows
  }

  #goesToChildIn({ from, to, tags }: SplitAttempt): ActorTest {
    const { partition } = this.#options
    const partitioning = { partitions: to, tags }
    return (actor) => {
      const owner = partitionOf(actor, partitioning)
      return owner !== partition && owner % from === partition
    }
  }

  #attemptsWith(group: GroupName, number: number): SplitState["attempts"] {
    const others = this.#state.attempts.filter(([other]) => other !== group)
    return [...others, [group, number] as const].toSorted(([a], [b]) => (a < b ? -1 : 1))
  }

  #become(state: SplitState): void {
    const { partition } = this.#options
    const { phase } = (this.#state = state)
    const [{ partitions, tags }, { isDivided }] = [this.partitioning, this]
    this.#isChanged = true
    this.#ownership = Ownership.of(partition, {
      partitions,
      tags,
      hasSplit: state.partitions !== undefined,
      storesForeignActors: isDivided,
    })
    this.#outbox?.splits.follow({
      partitions,
      tags,
      ownership: this.#ownership,
      heldFor: phase._tag === "Held" ? phase.attempt.group : undefined,
      heldPartitions: phase._tag === "Held" ? phase.attempt.from : undefined,
      division:
        phase._tag === "Divided" && phase.handover.outbox !== undefined
          ? { handover: phase.handover.outbox, goesToChild: this.#goesToChildIn(phase.attempt) }
          : undefined,
    })
  }
}
