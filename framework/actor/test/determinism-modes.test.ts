import { type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { ActorError, type CanonicalValue } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { mode, Stage } from "./stage.ts"
import { runs } from "../../core/test/runs.ts"

type Fields = { readonly [key: string]: CanonicalValue }

/** Exercises everything a deterministic actor may do with its fields, arguments, context and errors. */
@Replicated({ name: "Registry", version: 1, mode })
class Registry {
  records = new Map<string, CanonicalValue>()
  order: Array<string> = []
  fields: { [key: string]: CanonicalValue } = {}
  tags = new Set<CanonicalValue>()
  bytes = new Uint8Array(2)
  at = new Date(0)
  last?: CanonicalValue

  @Command()
  put(key: string, value: CanonicalValue, context: ActorContext): number {
    if (this.records.size >= 4) throw new ActorError("Full", { key, size: this.records.size })
    this.records.set(key, value)
    this.order.push(key)
    this.at = new Date(context.now)
    return this.records.size
  }

  @Command()
  remove(key: string): CanonicalValue {
    const value = this.records.get(key)
    if (!this.records.delete(key)) throw new RangeError("there is none")
    this.order = this.order.filter((each) => each !== key)
    return value
  }

  @Command()
  assign(fields: Fields): ReadonlyArray<string> {
    for (const [key, value] of Object.entries(fields)) {
      delete this.fields[key]
      this.fields[key] = value
    }
    return Object.keys(this.fields)
  }

  @Command()
  shuffle(context: ActorContext): ReadonlyArray<string> {
    const ranks = new Map(this.order.map((key) => [key, context.random()]))
    this.order.sort((a, b) => (ranks.get(a) ?? 0) - (ranks.get(b) ?? 0))
    this.tags.add(context.uuid())
    return this.order
  }

  @Command()
  remember(value: CanonicalValue): CanonicalValue {
    if (value === null) delete this.last
    else this.last = value
    this.#count()
    return value
  }

  /** Changes state, then throws. The change is kept. */
  @Command()
  failLate(value: CanonicalValue): never {
    this.#count()
    throw new ActorError({ code: "Late", data: value, message: "never voted on" })
  }

  @Command()
  readClock(): number {
    this.#count()
    return process.uptime()
  }

  @Query()
  look(): ReadonlyArray<CanonicalValue> {
    return [this.records, this.order, this.fields, this.tags, this.bytes, this.at, this.last, "last" in this]
  }

  /** A query that mutates state. Checked mode rolls it back. */
  @Query()
  meddle(): void {
    this.#count()
    this.records.set("meddled", null)
    this.last = Object.keys(this)
  }

  #count(): void {
    this.bytes[0] = (this.bytes[0] ?? 0) + 1
  }
}

const field = fc.constantFrom("a", "b", "c", "d", "e", "1", "ü")
const name = fc.oneof(field, fc.constant("__proto__"))
const scalar = fc.oneof(
  fc.constantFrom(null, undefined, true, -0, Number.NaN, 2 ** 60, "\uD800"),
  fc.integer(),
  fc.bigInt(),
  fc.string(),
  fc.uint8Array({ maxLength: 4 }),
  fc.date({ noInvalidDate: false }),
)
const value: fc.Arbitrary<CanonicalValue> = fc.oneof(
  scalar,
  fc.array(scalar, { maxLength: 3 }),
  fc.dictionary(name, scalar),
  fc.array(fc.tuple(scalar, scalar), { maxLength: 3 }).map((entries) => new Map(entries)),
  fc.array(scalar, { maxLength: 3 }).map((items) => new Set(items)),
)
const command = fc.oneof(
  fc.tuple(fc.constant("put"), name, value),
  fc.tuple(fc.constant("remove"), name),
  fc.tuple(fc.constant("assign"), fc.dictionary(field, value)),
  fc.tuple(fc.constantFrom("remember", "failLate"), value),
  fc.tuple(fc.constantFrom("shuffle", "readClock", "look")),
)
const history = fc.array(fc.tuple(fc.constantFrom("alice", "bob"), command), { maxLength: 25 })

describe("a deterministic actor", () => {
  it("produces the same outcomes and states in guarded and checked mode, for any command sequence", async () => {
    await fc.assert(
      fc.property(history, (calls) => {
        const [guarded, checked] = [new Stage("guarded", Registry), new Stage("checked", Registry)]
        for (const [key, [member, ...args]] of calls) {
          const outcome = guarded.callKey(Registry, key, member, ...args)
          expect(checked.callKey(Registry, key, member, ...args)).toEqual(outcome)
          expect(checked.digest).toBe(guarded.digest)
        }
      }),
      { numRuns: runs(200) },
    )
  })

  it("behaves after a rollback as if the rolled-back call had never run", async () => {
    await fc.assert(
      fc.property(history, (calls) => {
        const [calm, disturbed] = [new Stage("guarded", Registry), new Stage("checked", Registry)]
        for (const [key, [member, ...args]] of calls) {
          calm.callKey(Registry, key, "look")
          expect(disturbed.callKey(Registry, key, "meddle")).toMatchObject({ reason: "QueryChangedState" })
          const outcome = calm.callKey(Registry, key, member, ...args)
          expect(disturbed.callKey(Registry, key, member, ...args)).toEqual(outcome)
          expect(disturbed.digest).toBe(calm.digest)
        }
      }),
      { numRuns: runs(200) },
    )
  })
})
