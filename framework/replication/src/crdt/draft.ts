import { Unsupported } from "@lockstep/core"
import type { Change } from "./change.ts"
import type { Kind } from "./kind.ts"
import type { Part, Parts } from "./parts.ts"
import { kindOf, type Place, type PlaceName, placeName, Places } from "./places.ts"
import type { Writer } from "./version.ts"

export type CallKind = "command" | "query"

interface DraftedChange extends Change {
  readonly inner?: Map<PlaceName, DraftedChange> | undefined
}

/** Places as one batch of calls sees them, with its changes so far. The replica's document stays untouched. */
export class Draft {
  places: Places
  #changes: Map<PlaceName, DraftedChange> | undefined
  /** Under which name these commands are recorded; undefined where nothing is. */
  readonly writer: string | undefined
  /** See `Document.lineage`. */
  readonly lineage: object | undefined
  /** Why the changes cannot be kept. */
  refusal: Unsupported | undefined
  /** Steps that undo `changes` back to the last savepoint, if there is one. */
  undo: Array<() => void> | undefined
  #afterCall: Array<(kind: CallKind) => void> | undefined
  #afterBatch: Array<() => void> | undefined

  constructor(places = Places.EMPTY, writer?: string, lineage?: object) {
    this.places = places
    this.writer = writer
    this.lineage = lineage
  }

  get changes(): Map<PlaceName, DraftedChange> {
    return (this.#changes ??= new Map())
  }

  /** Runs once, when the current call ends. It may make changes, or throw Unsupported to refuse them all. */
  afterCall(step: (kind: CallKind) => void): void {
    ;(this.#afterCall ??= []).push(step)
  }

  /** Runs once, when the batch ends, unless a rollback or a refusal comes first. */
  afterBatch(step: () => void): void {
    ;(this.#afterBatch ??= []).push(step)
  }

  endCall(kind: CallKind): void {
    const steps = this.#afterCall
    if (steps === undefined) return
    this.#afterCall = undefined
    try {
      for (const step of steps) step(kind)
    } catch (cause) {
      // any other error comes from user code, such as a getter in a changed object
      this.refusal ??=
        cause instanceof Unsupported ? cause : new Unsupported("state", `cannot be read: ${String(cause)}`)
    }
  }

  endBatch(): void {
    this.#afterBatch?.forEach((step) => step())
    this.#afterBatch = undefined
  }

  /**
   * Sets a savepoint. The returned function undoes all later changes and returns the draft to go on with. This
   * draft is detached, so that the rest of a failed asynchronous command changes nothing.
   */
  savepoint(): () => Draft {
    const { places } = this
    const undo: Array<() => void> = (this.undo = [])
    return () => {
      for (const step of undo.toReversed()) step()
      const restored = new Draft(places, this.writer, this.lineage)
      restored.#changes = this.#changes
      this.#changes = undefined
      return restored
    }
  }
}

/** What commands leave has no dot before they have ended, and it is later than all that they see. */
function pending(value: bigint | string): Part {
  return { writer: NOBODY, seq: 0, value, ms: Number.POSITIVE_INFINITY, count: 0, isStable: false }
}

const NOBODY = "" as Writer // less than any name
const PENDING = pending("")

/**
 * Where a user's value stands. The place is looked up each time: it comes with the first thing that is put
 * there and goes with a remove, while the value stays usable.
 */
export class Site {
  readonly draft: Draft
  readonly name: PlaceName
  /** The map that holds the value, unless it is a field. */
  readonly #parent: Site | undefined

  constructor(draft: Draft, name: PlaceName, parent?: Site) {
    this.draft = draft
    this.name = name
    this.#parent = parent
  }

  /** Of a value that belongs to no actor and no map (yet). */
  static alone(kind: Kind): Site {
    return new Site(new Draft(), placeName(kind, ""))
  }

  get isAlone(): boolean {
    return this.name.length === 1 // no key is so short
  }

  /** What is there; undefined where nothing is. */
  get place(): Place | undefined {
    return this.#siblings.get(this.name)
  }

  /** The contents of a map. */
  get places(): Places {
    return this.#siblings.at(this.name) as Places // only maps ask
  }

  /** The contents of a value that is no map. */
  get parts(): Parts {
    return this.#siblings.at(this.name) as Parts // maps do not ask
  }

  /** The value that commands of this batch have put here. */
  get drafted(): Part["value"] | undefined {
    return this.parts.get(PENDING)?.value
  }

  /** A place within this one, which is a map. */
  within(name: PlaceName): Site {
    return new Site(this.draft, name, this)
  }

  /** The names of what is there within this place, in their order. */
  namesOf(kind: Kind): ReadonlyArray<PlaceName> {
    return this.places
      .entries()
      .map(([name]) => name)
      .filter((name) => kindOf(name) === kind)
  }

  /** Removes what is seen there. */
  clear(): void {
    if (this.place === undefined) return
    this.#replace(undefined)
    this.#changes().set(this.name, { clears: true })
  }

  /** Puts this in place of what is seen there. */
  assign(value: string): void {
    this.clear()
    this.put(value)
  }

  add(amount: bigint): void {
    const before = this.drafted
    this.put(typeof before === "bigint" ? before + amount : amount)
  }

  /** Puts this beside what is seen there, in place of what these commands have put there so far. */
  put(value: bigint | string): void {
    this.#replace(this.parts.with(pending(value)))
    const changes = this.#changes()
    changes.set(this.name, { clears: changes.get(this.name)?.clears ?? false, value })
  }

  get #siblings(): Places {
    return (this.#parent ?? this.draft).places
  }

  #replace(place: Place | undefined): void {
    const siblings = this.#siblings.with(this.name, place)
    if (this.#parent === undefined) this.draft.places = siblings
    else this.#parent.#replace(siblings)
  }

  /** The changes among which this site's own is about to be replaced. */
  #changes(): Map<PlaceName, DraftedChange> {
    const changes = this.#parent === undefined ? this.draft.changes : this.#parent.#innerChanges()
    const before = changes.get(this.name)
    this.draft.undo?.push(() =>
      before === undefined ? changes.delete(this.name) : changes.set(this.name, before),
    )
    return changes
  }

  #innerChanges(): Map<PlaceName, DraftedChange> {
    const changes = this.#changes()
    const { clears = false, inner = new Map<PlaceName, DraftedChange>() } = changes.get(this.name) ?? {}
    changes.set(this.name, { clears, inner })
    return inner
  }
}
