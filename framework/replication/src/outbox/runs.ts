import { RUN_STATES, type RunState, TRACEPARENT_LENGTH } from "@lockstep/actor"
import { asBuffer, invariant } from "@lockstep/core"
import {
  bytes,
  type Codec,
  flag,
  list,
  mapCodec,
  optional,
  optionalVarint,
  struct,
  text,
  varint,
  enumCodec,
} from "@lockstep/core/codec"
import { groupCodec } from "./address.ts"
import type { StepAddress } from "./message.ts"
import { MinHeap } from "./min-heap.ts"
import type { RowObserver, RowStore, RowTable } from "./row-store.ts"
import { SlotMap } from "./slot-map.ts"
import { type OpenEffect, openEffectCodec } from "./open-effect.ts"
import { ClassSizes } from "./class-sizes.ts"

/** One run of a workflow. Bytes are Latin-1 strings, which take far less memory than buffers. */
export interface Run {
  readonly token: string
  readonly type: string
  readonly key: string
  readonly member: string
  readonly version: number
  readonly callerName: string | undefined
  /** The trace context of the command that started the run. Empty if it had none. */
  readonly trace: string
  /** The hops of the message that started the run. */
  readonly hops: number
  readonly startedMs: number
  readonly args: string
  readonly history: string
  /** The inputs that have arrived while the run is suspended, encoded like a history. */
  readonly pending: string
  readonly state: RunState
  /** The outcome of a run that has ended, or the reason why one is suspended. */
  readonly detail: string
  /** For an open run, the time at which it needs attention. For any other, the time at which it ended. */
  readonly dueMs: number | undefined
  /** Whether the run waits in an `until`. */
  readonly isWatching: boolean
  readonly effects: ReadonlyArray<OpenEffect>
  /** The steps of other runs that wait for this run's result. */
  readonly parents: ReadonlyArray<StepAddress>
}

export function isOpen({ state }: Pick<Run, "state">): boolean {
  return state === "running" || state === "compensating" || state === "suspended"
}

/** Whether a run is suspended by `onFailure`. The same code would fail again, so such a run is never due. */
export function awaitsRescue({ state, dueMs }: Run): boolean {
  return state === "suspended" && dueMs === undefined
}

/** Orders runs from the oldest to the newest. */
export function compareStarts(a: Run, b: Run): number {
  return a.startedMs - b.startedMs || (a.token < b.token ? -1 : Number(a.token > b.token))
}

/** A run that has ended is forgotten after this time, or earlier if such runs exceed the size. */
const RETENTION_MS = 24 * 3_600_000
const RETAINED_BYTES_MAX = 128 * 1024 * 1024
/** Lower limits leave ended runs this much, so that a caller can still read a result. */
const RETAINED_BYTES_MIN = 8 * 1024 * 1024
const RUN_OVERHEAD_BYTES = 600
/** An open run is also in the index by actor, and its row is part of checkpoints. */
const OPEN_RUN_OVERHEAD_BYTES = 1024
const OPEN_EFFECT_BYTES = 256
/** A heap is rebuilt when it holds this many more stale runs than the table has rows. */
const STALE_MIN = 1024
/** A stale run counts once more for each this many bytes that it may keep in memory. */
const STALE_UNIT_BYTES = 16 * 1024

/** Returns the size beyond which ended runs are forgotten early, given `partitionBacklogBytes`. */
export function retainedRunBytesOf(partitionBacklogBytes: number): number {
  return Math.min(RETAINED_BYTES_MAX, Math.max(RETAINED_BYTES_MIN, partitionBacklogBytes / 2))
}

/** The runs of a partition, indexed by due time and by actor. */
export class Runs {
  /** This callback runs when a run ends or is suspended. It is not part of the replicated state. */
  onStop: ((run: Run) => void) | undefined
  /** The tokens of the runs whose effects may have changed. Not replicated. Undefined while nobody takes them. */
  effectChanges: Set<string> | undefined
  /** Follows the rows of the open runs. */
  observer: RowObserver<Run> | undefined
  /** The memory of the open runs. */
  readonly sizes = new ClassSizes()
  readonly #rows: RowTable<string, Run>
  /** Each may hold runs that have since been replaced. They are skipped. */
  readonly #due = new MinHeap<Run>(isDueBefore)
  readonly #ended = new MinHeap<Run>(isDueBefore)
  /** The tokens of each actor's open runs, by type and key. Most actors have one, which needs no set. */
  readonly #open = new Map<string, SlotMap<string | Set<string>>>()
  readonly #retainedFromMs: (endedMs: number) => number
  #openCount = 0
  #suspendedCount = 0
  #endedBytes = 0
  /** The size of the runs that have entered `#due` since it was rebuilt. */
  #pushedBytes = 0

  constructor(store: RowStore, retainedFromMs = (endedMs: number): number => endedMs) {
    this.#retainedFromMs = retainedFromMs
    this.#rows = store.named("r", runCodec, {
      added: (run) => this.#index(run),
      removed: (run) => this.#unindex(run),
    })
  }

  get size(): number {
    return this.#rows.size
  }

  get openCount(): number {
    return this.#openCount
  }

  get suspendedCount(): number {
    return this.#suspendedCount
  }

  /** The time from which a step would have work to do. */
  get dueMs(): number | undefined {
    const [due, endedMs] = [this.#firstOf(this.#due), this.#firstOf(this.#ended)?.dueMs]
    // Forgetting an hour late needs few ticks. Any other entry forgets on time.
    const dueMs = Math.min(
      due?.dueMs ?? Infinity,
      this.#retainedFromMs(endedMs ?? Infinity) + RETENTION_MS + 3_600_000,
    )
    return dueMs === Infinity ? undefined : dueMs
  }

  get(token: string): Run | undefined {
    return this.#rows.get(token)
  }

  /** Iterates in an order that may differ between replicas. */
  unordered(): Iterable<Run> {
    return this.#rows.unordered()
  }

  hasOpen(actor: { readonly type: string; readonly key: string }): boolean {
    return this.#openCount > 0 && this.#open.get(actor.type)?.get(actor.key) !== undefined
  }

  openCountOf(actor: { readonly type: string; readonly key: string }): number {
    const tokens = this.#open.get(actor.type)?.get(actor.key)
    return typeof tokens === "string" ? 1 : (tokens?.size ?? 0)
  }

  /** Returns an actor's open runs that pass the test, oldest first. */
  openOf(
    actor: { readonly type: string; readonly key: string },
    test: (run: Run) => boolean,
  ): ReadonlyArray<Run> {
    const tokens = this.#open.get(actor.type)?.get(actor.key) ?? []
    return Array.from(typeof tokens === "string" ? [tokens] : tokens, (token) => this.#rows.get(token) as Run) // the index follows the rows
      .filter(test)
      .toSorted(compareStarts)
  }

  set(run: Run): void {
    const { state, dueMs, isWatching, effects, pending, parents } = run
    invariant(pending === "" || state === "suspended", "only a suspended run keeps inputs for later")
    invariant(
      isOpen(run) || (dueMs !== undefined && !isWatching && effects.length + parents.length === 0),
      "a run that has ended waits for nothing, owes no reply, and will be forgotten",
    )
    this.#rows.set(run.token, run)
  }

  /** Returns the tokens of up to `countMax` runs that are due, in order. The caller must replace each of these runs. */
  takeDue(nowMs: number, countMax: number): ReadonlyArray<string> {
    const tokens: Array<string> = []
    while (tokens.length < countMax) {
      const run = this.#firstOf(this.#due)
      if (run === undefined || (run.dueMs ?? 0) > nowMs) break
      this.#due.removeFirst()
      tokens.push(run.token)
    }
    return tokens
  }

  /** Forgets up to `countMax` runs that have ended long ago, or that exceed `bytesMax`. */
  forget(nowMs: number, countMax: number, bytesMax: number): void {
    for (let left = countMax; left > 0; left--) {
      const run = this.#firstOf(this.#ended)
      if (run === undefined) return
      if (this.#retainedFromMs(run.dueMs ?? 0) + RETENTION_MS > nowMs && this.#endedBytes <= bytesMax) return
      this.#rows.delete(run.token)
    }
  }

  #firstOf(heap: MinHeap<Run>): Run | undefined {
    for (let first = heap.first; first !== undefined; first = heap.first) {
      if (this.#rows.get(first.token) === first) return first
      heap.removeFirst()
    }
    return undefined
  }

  #index(run: Run): void {
    this.#pushedBytes += run.history.length + 8 * run.effects.length
    if (this.#due.size + this.#pushedBytes / STALE_UNIT_BYTES > 2 * this.#openCount + STALE_MIN) {
      this.#due.retain((one) => this.#rows.get(one.token) === one)
      this.#pushedBytes = 0
    }
    if (run.dueMs !== undefined) (isOpen(run) ? this.#due : this.#ended).push(run)
    this.#count(run, 1)
    if (!isOpen(run) || run.state === "suspended") this.onStop?.(run)
    if (!isOpen(run)) return
    this.observer?.added(run)
    const byKey = this.#open.get(run.type) ?? new SlotMap()
    this.#open.set(run.type, byKey)
    const tokens = byKey.get(run.key)
    if (tokens instanceof Set) tokens.add(run.token)
    else byKey.set(run.key, tokens === undefined ? run.token : new Set([tokens, run.token]))
  }

  #unindex(run: Run): void {
    this.#count(run, -1)
    if (!isOpen(run)) return
    this.observer?.removed(run)
    const byKey = this.#open.get(run.type)
    const tokens = byKey?.get(run.key)
    if (tokens instanceof Set) tokens.delete(run.token)
    if (!(tokens instanceof Set) || tokens.size === 0) byKey?.delete(run.key)
  }

  #count(run: Run, sign: number): void {
    if (run.effects.length > 0) this.effectChanges?.add(run.token)
    if (run.state === "suspended") this.#suspendedCount += sign
    if (isOpen(run)) this.sizes.add(run.type, sign * sizeOfOpenRun(run))
    if (isOpen(run)) this.#openCount += sign
    else
      this.#endedBytes +=
        sign *
        (RUN_OVERHEAD_BYTES +
          run.args.length +
          run.history.length +
          run.detail.length +
          traceBytesOf(run.trace))
    invariant(
      0 <= this.#suspendedCount && this.#suspendedCount <= this.#openCount && this.#endedBytes >= 0,
      "the counts of runs follow their rows: 0 ≤ suspended ≤ open",
    )
  }
}

function sizeOfOpenRun({ key, args, history, pending, effects, trace }: Run): number {
  const texts = key.length + args.length + history.length + pending.length + traceBytesOf(trace)
  return OPEN_RUN_OVERHEAD_BYTES + texts + effects.length * OPEN_EFFECT_BYTES
}

/** The overhead of a run covers its traceparent. */
function traceBytesOf(trace: string): number {
  return Math.max(0, trace.length - TRACEPARENT_LENGTH)
}

function isDueBefore({ dueMs: a = 0, token }: Run, { dueMs: b = 0, token: other }: Run): boolean {
  return a < b || (a === b && token < other)
}

const latin1: Codec<string> = mapCodec(bytes, {
  toWire: (value: string) => Buffer.from(value, "latin1"),
  fromWire: (value) => asBuffer(value).toString("latin1"),
})

/** Shared by the many runs that have no effects or no parents. */
export const NONE: ReadonlyArray<never> = []

function sharedIfEmpty<Value>(codec: Codec<Value>): Codec<ReadonlyArray<Value>> {
  const values = list(codec)
  return { ...values, read: (from) => orNone(values.read(from)) }
}

export function orNone<Value>(values: ReadonlyArray<Value>): ReadonlyArray<Value> {
  return values.length === 0 ? NONE : values
}

export const runCodec: Codec<Run> = struct({
  token: text,
  type: text,
  key: text,
  member: text,
  version: varint,
  callerName: optional(text),
  trace: text,
  hops: varint,
  startedMs: varint,
  args: latin1,
  history: latin1,
  pending: latin1,
  state: enumCodec(RUN_STATES),
  detail: latin1,
  dueMs: optionalVarint,
  isWatching: flag,
  effects: sharedIfEmpty(openEffectCodec),
  parents: sharedIfEmpty(struct({ group: groupCodec, type: text, key: text, token: text, step: varint })),
})
