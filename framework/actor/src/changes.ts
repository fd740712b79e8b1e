import { decode, encode, encodeState, invariant, Unsupported } from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"
import type { Resident } from "./resident.ts"
import { type ActorRow, Asleep, Frozen, frozenRow, revive, rowOf } from "./row.ts"

/** The actors of one type that commands have run on. */
export interface Touched {
  readonly definition: ActorDefinition
  /** Since the last position that was marked. */
  since: Array<Resident>
  /** Before it, as far as they were not taken: the next one last. */
  owed: Array<Resident>
}

/**
 * Which actors commands have changed. A checkpoint marks a position, and takes the rows of what was changed until there, a few at a time,
 * while commands go on: an actor that one of them is about to run on is put into a row before.
 */
export class Changes {
  readonly #types: ReadonlyMap<string, Touched>
  readonly #onTaken: (resident: Resident, bytes: number, seq: number) => void
  readonly #onUnsupported: (type: string, resident: Resident, seq: number, problem: Unsupported) => void
  /** Rows of actors that were needed again before they were taken. */
  #saved: Array<ActorRow> = []
  #markedSeq = 0

  constructor(
    definitions: Iterable<ActorDefinition>,
    onTaken: (resident: Resident, bytes: number, seq: number) => void,
    onUnsupported: (type: string, resident: Resident, seq: number, problem: Unsupported) => void,
  ) {
    this.#types = new Map(
      [...definitions].map((definition) => [definition.type, { definition, since: [], owed: [] }]),
    )
    this.#onTaken = onTaken
    this.#onUnsupported = onUnsupported
  }

  of(type: string): Touched | undefined {
    return this.#types.get(type)
  }

  /** A command is about to run on an actor that none has run on since the mark. */
  touch(touched: Touched, resident: Resident): void {
    if (resident.change === "owed") this.#saved.push(this.#rowOf(touched.definition, resident))
    resident.change = "touched"
    touched.since.push(resident)
  }

  /**
   * Puts to sleep what commands have changed since the mark: its rows are outside of the heap, and the next checkpoint takes them as they are. An actor whose
   * state has no row stays awake until then.
   */
  rest(): void {
    for (const { definition, since } of this.#types.values())
      for (const resident of since) {
        if (resident.actor instanceof Asleep || resident.actor instanceof Frozen) continue
        const row = rowOf(definition.version, resident)
        if (row instanceof Unsupported) continue
        resident.actor = new Asleep(row)
        resident.answers = undefined // the row has them
        resident.undo = undefined
      }
  }

  /** What commands have changed up to this position is owed from here on. All that was owed before must have been taken. */
  mark(seq: number): void {
    invariant(this.owed === 0, "the rows of one checkpoint are taken before another one is marked")
    this.#markedSeq = seq
    for (const touched of this.#types.values()) {
      for (const resident of touched.since) resident.change = "owed"
      touched.owed = touched.since.toReversed()
      touched.since = []
    }
  }

  /** Rows that are left to be taken, at most: those that were saved count twice until their turn has come. */
  get owed(): number {
    let count = this.#saved.length
    for (const { owed } of this.#types.values()) count += owed.length
    return count
  }

  /**
   * Rows of what is owed, this many at most. An actor whose state could not be restored as it is becomes what would be restored, and goes on with that; one
   * whose state is not made of data can neither be kept nor restored: it is frozen, and refuses every command after the mark. On all replicas alike.
   */
  take(countMax = Number.POSITIVE_INFINITY): ReadonlyArray<ActorRow> {
    const rows = this.#saved.splice(0, countMax)
    for (const { definition, owed } of this.#types.values())
      while (rows.length < countMax) {
        const resident = owed.pop()
        if (resident === undefined) break
        if (resident.change === "owed") rows.push(this.#rowOf(definition, resident))
      }
    return rows
  }

  #rowOf(definition: ActorDefinition, resident: Resident): ActorRow {
    const { key, actor } = resident
    resident.change = "none"
    resident.undo = undefined
    const row = actor instanceof Asleep ? actor.bytes : rowOf(definition.version, resident)
    const bytes = row instanceof Unsupported ? this.#mend(definition, resident, row) : row
    this.#onTaken(resident, bytes.length, this.#markedSeq)
    return { type: definition.type, key, bytes }
  }

  #mend(definition: ActorDefinition, resident: Resident, problem: Unsupported): Uint8Array {
    this.#onUnsupported(definition.type, resident, this.#markedSeq, problem)
    const mended = mend(definition, resident.actor)
    if (mended !== undefined) resident.actor = mended
    const row = rowOf(definition.version, resident)
    return row instanceof Unsupported ? freeze(definition, resident, row) : row
  }
}

/** The actor as data would restore it: what was reachable by two paths is two copies, a Buffer a Uint8Array. Undefined where it is not made of data. */
function mend(definition: ActorDefinition, actor: object): object | undefined {
  if (valuesIn(actor, new Map(), 0) > MENDED_VALUES_MAX) return undefined
  try {
    return revive(definition, encodeState(decode(encode({ ...actor })) as object)) // of an object
  } catch (cause) {
    if (cause instanceof Unsupported) return undefined
    throw cause
  }
}

/** Values of an actor that is mended, at most: where objects that stand in two places hold such objects, each level doubles them. */
const MENDED_VALUES_MAX = 1_000_000
const DEPTH_MAX = 64

/** How many values there would be if each path had its own; Infinity where it is cyclic, or too deep to be written. */
function valuesIn(value: unknown, known: Map<object, number>, depth: number): number {
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return 1
  const before = known.get(value)
  if (before !== undefined) return before
  if (depth > DEPTH_MAX) return Number.POSITIVE_INFINITY
  known.set(value, Number.POSITIVE_INFINITY)
  let count = 1
  const inside: Iterable<unknown> =
    value instanceof Map ? [...value].flat() : value instanceof Set ? value : Object.values(value)
  for (const each of inside) count += valuesIn(each, known, depth + 1)
  known.set(value, count)
  return count
}

/** An actor whose state is no data refuses everything from now on. Yields its row. */
function freeze({ version }: ActorDefinition, resident: Resident, { message }: Unsupported): Uint8Array {
  const frozen = new Frozen(message)
  resident.actor = frozen
  return frozenRow(version, frozen)
}
