import { defineActor, Executor } from "@lockstep/actor"
import { decodeOutcomes, encode } from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"
import { checkClassShapes, classShapeOf } from "@lockstep/runtime"
import {
  type ActorClass,
  Command,
  lastWriteWins,
  multiMaster,
  primaryBackup,
  Replicated,
  stateMachine,
  valueClass,
  type ValueClass,
} from "lockstep"
import { describe, expect, it } from "vitest"
import { describeBuild } from "../../framework/runtime/src/build/build.ts"
import { GRAPHS } from "../../framework/testing/src/workloads/odd-values.ts"
import { accountIn } from "./changed-class.ts"

const primary = primaryBackup({ replication: "synchronous" })
const merging = multiMaster({ conflicts: lastWriteWins() })

describe("the shape history of a class", () => {
  const versioned = (fields: object, version = 1) =>
    accountIn(primary, () => structuredClone({ ...fields }), { version })
  const merged = (fields: object) => accountIn(merging, () => ({ ...fields }))

  it("allows reordered fields and new initial values if rows store every field", () => {
    expect(after([versioned({ a: 0, b: null })], versioned({ b: { c: 1 }, a: 7 }))).not.toThrow()
  })

  it("requires a migration for a new version, and allows going back to a known one", () => {
    const [first, second] = [versioned({ a: 0 }), versioned({ b: 0 }, 2)]
    expect(after([first], second)).toThrow(
      "a migration to the actor class that converts state saved at version 1",
    )
    expect(after([first, second], first)).not.toThrow()
  })

  it("allows a merged field to be replaced in two steps, and remembers the removed field", () => {
    const history = [merged({ a: 0 }), merged({ a: 0, b: 0 })]
    expect(after(history, merged({ b: 0 }))).not.toThrow()
    expect(after([...history, merged({ b: 0 })], merged({ a: 1, b: 0 }))).toThrow(
      "`a` has a different default value",
    )
  })
})

describe("the value classes of a class", () => {
  const link = valueClass(URL, { name: "Link", encode: ({ href }) => href, decode: (text) => new URL(text) })
  const voting = stateMachine({ faults: 1, faultModel: "crash" })

  it("name the type of a field, in an initial state that may be any graph", () => {
    const fields = () => {
      const ring = {
        graphs: Object.fromEntries(Object.entries(GRAPHS).map(([name, make]) => [name, make()])),
      }
      return { home: new URL("a:b"), ring: Object.assign(ring, { a: ring, b: ring }) }
    }
    const shape = classShapeOf(defineActor(accountIn(primary, fields, { version: 1, values: [link] })))
    expect([shape.values, shape.fields[0]?.type, shape.fields.length < 100]).toEqual([
      ["Link"],
      "Link value",
      true,
    ])
  })

  it.each([voting, primary])("lose a name only with a migration in $kind", (mode) => {
    const [lacking, having] = [withValues(mode, []), withValues(mode, [link])]
    expect(after([lacking], having)).not.toThrow()
    expect(after([having], lacking)).toThrow(/value class Link.*version to 2/)
    expect(
      after([having], accountIn(mode, Object, { version: 2, migrations: { 1: () => ({}) } })),
    ).not.toThrow()
  })

  it("lose no name in a mode that merges", () => {
    expect(after([withValues(merging, [link])], withValues(merging, []))).toThrow("keep it in `values`")
  })

  it("are part of the build", () => {
    const digests = [link, { ...link }, { ...link, encode: String }, { ...link, decode: Object }].map(
      (one) =>
        describeBuild(new Map([["Account", defineActor(withValues(voting, [one]))]]), {
          determinism: "guarded",
        }).digest,
    )
    expect(digests.map((one) => digests.indexOf(one))).toEqual([0, 0, 2, 3])
  })
})

describe("a primary-backup row without a recorded class shape", () => {
  @Replicated({ name: "Account", version: 1, mode: primary })
  class WithFee {
    cents = 0
    fee = 2
    coupon?: number = 50

    @Command()
    total(): number {
      const total = this.cents + this.fee - (this.coupon ?? 0)
      delete this.coupon
      return total
    }
  }
  const rowWith = (field: string) =>
    run(
      accountIn(primary, () => ({ [field]: 0 })),
      { member: "add", args: [field, 100] },
    ).row

  it.each(["command", "query"] as const)("gets added fields, but not deleted ones, in a %s", (kind) => {
    const { outcome } = run(WithFee, { member: "total", row: rowWith("cents"), kind })
    expect(outcome).toMatchObject({ value: 102 })
  })

  it("is rejected and left unchanged if a field was renamed", () => {
    expect(run(WithFee, { member: "total", row: rowWith("euros") })).toMatchObject({
      outcome: { detail: expect.stringMatching(/Account.*removes `euros`.*version to 2/) },
      row: undefined,
    })
  })
})

function withValues(mode: ReplicationMode, values: ReadonlyArray<ValueClass>): ActorClass {
  return accountIn(mode, Object, { version: 1, values })
}

function after(history: ReadonlyArray<ActorClass>, next: ActorClass): () => void {
  return () => checkClassShapes([defineActor(next)], history.map(defineActor).map(classShapeOf))
}

interface Call {
  readonly member: string
  readonly args?: ReadonlyArray<unknown>
  readonly row?: Uint8Array | undefined
  readonly kind?: "command" | "query"
}

function run(actorClass: ActorClass, { member, args = [], row, kind = "command" }: Call) {
  const definitions = new Map([["Account", defineActor(actorClass)]])
  const world = { clock: () => 0, random: () => 0, uuid: () => "", onUncaught: () => undefined }
  const actors = [{ type: "Account", key: "ada", id: "ada", row }]
  const commands = [{ actor: 0, member, args: encode(args), trace: undefined }]
  let result: { readonly outcome?: unknown; readonly row?: Uint8Array | undefined } = {}
  new Executor({ definitions, ...world }).run(
    { token: 1, client: "crqhmv_1", session: 1, number: 1, room: 1024, kind, actors, commands },
    ({ outcomes, rows }) => (result = { outcome: decodeOutcomes(outcomes, 1)[0], row: rows[0] }),
  )
  return result
}
