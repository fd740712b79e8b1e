import { Unsupported } from "@lockstep/core"
import { Converging, SITE } from "./converging.ts"
import type { Site } from "./draft.ts"
import { Kind } from "./kind.ts"
import { latestOf, type Parts } from "./parts.ts"
import { textOf, valueOf } from "./text.ts"

/** One value. Of assignments that did not see each other, the latest wins, by the clocks of the replicas. */
export class LWWRegister<T> extends Converging {
  #reading: Reading | undefined

  constructor() {
    super(Kind.LastWrite)
  }

  /** Stores a copy. Throws Unsupported for what is no data. */
  set(value: T): void {
    this[SITE].assign(textOf(value, "value"))
  }

  /** Undefined before anything was set. A command that changes the value in place assigns it. */
  get value(): T | undefined {
    const site = this[SITE]
    const latest = latestOf(site.parts.all)
    if (latest === undefined) return undefined
    if (this.#reading?.parts !== site.parts) this.#reading = read(site, [String(latest.value)])
    return this.#reading.values[0] as T // as it was set
  }
}

/** One value; or several, where assignments did not see each other: the next one settles it. */
export class MVRegister<T> extends Converging {
  #reading: Reading | undefined

  constructor() {
    super(Kind.MultiValue)
  }

  /** Stores a copy. Throws Unsupported for what is no data. */
  set(value: T): void {
    this[SITE].assign(textOf(value, "value"))
  }

  /**
   * Each once, in an order that is the same everywhere. None before anything was set. A command that changes
   * the only value in place assigns it; one that changes one of several must call `set`, or is refused.
   */
  get values(): ReadonlyArray<T> {
    const site = this[SITE]
    const { parts } = site
    if (this.#reading?.parts !== parts)
      this.#reading = read(site, [...new Set(parts.all.map(({ value }) => String(value)))].toSorted())
    return [...this.#reading.values] as Array<T> // as they were set
  }
}

/** The values that the current call has read from a register. */
interface Reading {
  /** What they were read from; undefined once the call has ended. */
  parts: Parts | undefined
  readonly values: ReadonlyArray<unknown>
}

function read(site: Site, texts: ReadonlyArray<string>): Reading {
  const { parts } = site
  const values = texts.map(valueOf)
  const reading: Reading = { parts, values }
  if (site.isAlone || values.every((value) => typeof value !== "object")) return reading
  site.draft.afterCall((call) => {
    reading.parts = undefined
    if (call === "query" || site.place !== parts) return // a later `set` or `remove` wins
    const changed = values.map((value) => textOf(value, "value")).find((text, i) => text !== texts[i])
    if (changed === undefined) return
    if (texts.length > 1)
      throw new Unsupported("one of several values of an MVRegister", "was changed in place: call set()")
    site.assign(changed)
  })
  return reading
}
