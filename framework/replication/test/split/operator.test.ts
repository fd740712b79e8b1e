import { Epoch, GroupName, initialRoster, ReplicaId, type Roster } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import {
  formatAddress,
  type SplitAttempt,
  type SplitFacts,
  SplitOperator,
  STATE_MACHINE_ENTRIES,
} from "../../src/index.ts"

const [bank, shop] = [GroupName("bank"), GroupName("shop")]
const voter = ReplicaId("a")
const roster = initialRoster([voter])

function attemptOf(group: GroupName, number: number, counts = { from: 1, to: 2 }): SplitAttempt {
  return { group, number, ...counts, tags: false, linked: [group === shop ? bank : shop] }
}

function heldBy(hold: SplitAttempt): Partial<SplitFacts> {
  return { hold, isDrained: true, attempts: [[hold.group, hold.number]] }
}

/** Describes the actions of a new operator's first step. Each partition has one voter, which has prepared. */
function actionsOf(
  group: GroupName,
  partitions: number,
  all: Record<string, Partial<SplitFacts>>,
  view: { readonly roster?: Roster; readonly hasSoleVote?: boolean } = {},
): ReadonlyArray<string> {
  const operator = new SplitOperator({ group, partitions, tags: false, holdMsMax: 1000, graceMs: 0 })
  const open = { partitions: 1, attempts: [], decision: undefined, isDrained: false, roster, linked: [] }
  const step = operator.step(
    {
      published: 1,
      isGone: () => false,
      partitionAt: (address) => {
        const known = all[formatAddress(address)]
        const answer = { applied: 1, preparedFor: partitions, facts: known && { ...open, ...known } }
        return { roster, quorum: 1, progress: new Map([[voter, answer]]), ...view }
      },
    },
    0,
  )
  return (step._tag === "Wait" ? step.actions : []).map((action) => {
    if (action._tag !== "Append") return action._tag
    const entry = STATE_MACHINE_ENTRIES.decode(action.bytes)
    return `${entry._tag === "Split" ? entry.command._tag : ""} to ${formatAddress(action.to)}`
  })
}

describe("the operator of a split", () => {
  const [first, second] = [attemptOf(shop, 1), attemptOf(shop, 2)]

  it("decides at partition 0 alone, once every partition has drained", () => {
    const held = { "shop/0": heldBy(second), "bank/0": heldBy(second) }
    expect(actionsOf(shop, 2, held)).toEqual(["Split to shop/0"])
    expect(actionsOf(shop, 4, held)).toEqual(["Release to shop/0"])
  })

  it("waits for every voter to prepare if a single vote decides, so that no child begins on one disk", () => {
    const held = { "shop/0": heldBy(second), "bank/0": heldBy(second) }
    const pair = initialRoster([voter, ReplicaId("b")])
    expect(actionsOf(shop, 2, held, { roster: pair })).toEqual(["Split to shop/0"])
    expect(actionsOf(shop, 2, held, { roster: pair, hasSoleVote: true })).toEqual([])
  })

  it("does not take the hold of an earlier attempt for its own", () => {
    expect(actionsOf(shop, 2, { "shop/0": heldBy(second), "bank/0": heldBy(first) })).toEqual([
      "Hold to bank/0",
    ])
  })

  it("takes up an attempt that a restore has made its group forget, and cancels it", () => {
    expect(actionsOf(shop, 1, { "shop/0": { linked: [bank] }, "bank/0": heldBy(first) })).toEqual([
      "Hold to shop/0",
    ])
    expect(actionsOf(shop, 1, { "shop/0": heldBy(first), "bank/0": heldBy(first) })).toEqual([
      "Release to shop/0",
    ])
  })

  it("gives way to a linked group that splits too, if that has the earlier name", () => {
    const crossed = { "shop/0": heldBy(first), "bank/0": heldBy(attemptOf(bank, 1)) }
    expect(actionsOf(shop, 2, crossed)).toEqual(["Release to shop/0"])
    expect(actionsOf(bank, 2, crossed)).toEqual(["Hold to shop/0"])
  })

  it("gives a child no roster from a later split of its parent, however old its view of partition 0 is", () => {
    const stale = { ...heldBy(attemptOf(shop, 1, { from: 2, to: 8 })), partitions: 2 }
    const later = { ...roster, epoch: Epoch(7) }
    const decision = attemptOf(shop, 3, { from: 4, to: 8 })
    const divided = { partitions: 8, attempts: [[shop, 3] as const], decision, prunedSteps: 0, roster: later }
    const settled = {
      partitions: 4,
      attempts: [[shop, 2] as const],
      decision: attemptOf(shop, 2, { from: 2, to: 4 }),
    }
    for (const facts of [stale, settled])
      expect(actionsOf(shop, 8, { "shop/0": facts, "shop/1": divided, "bank/0": {} })).not.toContain(
        "EnsureLog",
      )
  })
})
