import { Unsupported } from "@lockstep/core"
import { Converging, SITE } from "./converging.ts"
import type { Site } from "./draft.ts"
import { Kind } from "./kind.ts"
import { latestOf, type Parts } from "./parts.ts"
import { textOf, valueOf } from "./text.ts"

/**
 * Last-write-wins register: a CRDT that holds one value. Among concurrent assignments, the latest by the
 * replicas' clocks wins.
 *
 * @example
 * ```ts
 * import { LWWRegister } from "lockstep"
 *
 * const title = new LWWRegister<string>()
 * title.set("Draft")
 * console.log(title.value) // "Draft"
 * ```
 */
export class LWWRegister<T> extends Converging {
  #reading: Reading | undefined

  constructor() {
    super(Kind.LastWrite)
  }

  /** Stores a copy of `value`. Throws Unsupported if it is not plain data. */
  set(value: T): void {
    this[SITE].assign(textOf(value, "value"))
  }

  /**
   * The current value, or undefined if none was set. Mutating the value in place in a command counts as
   * `set`.
   */
  get value(): T | undefined {
    const site = this[SITE]
    const latest = latestOf(site.parts.all)
    if (latest === undefined) return undefined
    if (this.#reading?.parts !== site.parts) this.#reading = read(site, [String(latest.value)])
    return this.#reading.values[0] as T // written as T
  }
}

/**
 * Multi-value register: a CRDT that keeps all concurrently assigned values. The next `set` replaces the
 * values that it has observed.
 *
 * @example
 * ```ts
 * import { MVRegister } from "lockstep"
 *
 * const address = new MVRegister<string>()
 * address.set("home")
 * console.log(address.values) // ["home"], or several values after concurrent sets
 * ```
 */
export class MVRegister<T> extends Converging {
  #reading: Reading | undefined

  constructor() {
    super(Kind.MultiValue)
  }

  /** Stores a copy of `value`. Throws Unsupported if it is not plain data. */
  set(value: T): void {
    this[SITE].assign(textOf(value, "value"))
  }

  /**
   * The distinct current values, in the same order on every replica. Empty if none was set. Mutating the only
   * value in place in a command counts as `set`. A command that mutates one of several values must call
   * `set`, or it is refused.
   */
  get values(): ReadonlyArray<T> {
    const site = this[SITE]
    const { parts } = site
    if (this.#reading?.parts !== parts)
      this.#reading = read(site, [...new Set(parts.all.map(({ value }) => String(value)))].toSorted())
    return [...this.#reading.values] as Array<T> // written as T
  }
}

/** The values that the current call has read from a register. */
interface Reading {
  /** The node that the values were read from. Undefined once the call has ended. */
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
      throw new Unsupported(
        "one of several values of an MVRegister",
        "was mutated in place. Call set() instead",
      )
    site.assign(changed)
  })
  return reading
}
