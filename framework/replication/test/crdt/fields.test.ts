import { type ActorClass, Command, type CrdtAdapter, defineActor, Replicated } from "@lockstep/actor"
import type { Mode } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import {
  crdtFieldsAdapter,
  lastWriteWinsFieldsAdapter,
  ORMap,
  ORSet,
  PNCounter,
} from "../../src/crdt/index.ts"

function modeOf(state: CrdtAdapter): Mode {
  const traits = { executes: "any", decides: "primary", reads: ["eventual"] } as const
  return Object.assign({ kind: "multi-master", replicas: 2, traits }, { state })
}

const [crdt, lastWriteWins] = [modeOf(crdtFieldsAdapter), modeOf(lastWriteWinsFieldsAdapter)]

/** Returns the definition error for a class with this field, or "none". */
function definitionErrorOf(mode: Mode, make: () => unknown): string {
  @Replicated({ name: "Cart", version: 1, mode })
  class Cart {
    field = make()

    @Command()
    touch(): void {
      this.field = undefined
    }
  }
  return thrownFor(Cart)
}

function thrownFor(actorClass: ActorClass): string {
  try {
    defineActor(actorClass)
  } catch (error) {
    return String(error)
  }
  return "none"
}

describe("a class under crdt()", () => {
  it("is rejected for a non-CRDT field, with a suggested type", () => {
    const told = (make: () => unknown): string => definitionErrorOf(crdt, make)
    expect(told(() => 0)).toBe(
      "DefinitionError: Cart.field: the field is a number, not a CRDT, so concurrent writes would not converge. " +
        "Change the field to a PNCounter or an LWWRegister, or use conflicts: lastWriteWins().",
    )
    expect(told(() => new Map())).toMatch(/is of type Map, .* Change the field to an ORMap,/)
    expect(told(() => new Set())).toMatch(/is of type Set, .* Change the field to an ORSet,/)
    expect(told(() => false)).toMatch(/is a boolean, .* Change the field to an EWFlag,/)
    expect(told(() => "")).toMatch(/is a string, .* Change the field to an LWWRegister or an MVRegister,/)
    expect(told(() => undefined)).toMatch(
      /is undefined, .* Change the field to an LWWRegister or an MVRegister,/,
    )
    expect(told(() => ({ tags: new ORSet() }))).toMatch(/is a plain object, /)
    expect(told(() => new ORSet())).toBe("none")
  })

  it("is rejected for a field that starts non-empty or is shared between instances", () => {
    const filled = (): unknown => {
      const tags = new ORSet<string>()
      tags.add("new")
      return tags
    }
    const shared = new PNCounter()
    expect(definitionErrorOf(crdt, filled)).toMatch(
      /has initial content, .* add the initial content in a command/,
    )
    expect(definitionErrorOf(crdt, () => shared)).toMatch(
      /all instances of the actor class share one CRDT object/,
    )
  })

  it("is rejected for an ORMap whose factory returns a non-CRDT or a shared value", () => {
    const plain = (() => 0) as unknown as () => PNCounter // possible in plain JavaScript
    expect(definitionErrorOf(crdt, () => new ORMap(plain))).toMatch(
      /ORMap values must be CRDTs\. .*PNCounter/,
    )
    const shared = new PNCounter()
    const map = new ORMap(() => shared)
    map.at("a").add(1)
    expect(() => map.at("b")).toThrow("must return a new value for each key")
  })
})

describe("a class under lastWriteWins()", () => {
  it("is rejected for a CRDT field or a non-serializable field", () => {
    expect(definitionErrorOf(lastWriteWins, () => new PNCounter())).toMatch(
      /is a CRDT \(PNCounter\), .*crdt\(\)/,
    )
    expect(definitionErrorOf(lastWriteWins, () => () => 0)).toMatch(/field is a function: store only data/)
    expect(definitionErrorOf(lastWriteWins, () => new Map([["a", 1]]))).toBe("none")
  })
})

it("rejects migrations, because the earlier version may still write", () => {
  @Replicated({ name: "Cart", version: 2, mode: crdt, migrations: { 1: (fields) => fields } })
  class Cart {
    @Command()
    touch(): void {
      void this
    }
  }
  expect(thrownFor(Cart)).toMatch(/migrations are not supported/)
})
