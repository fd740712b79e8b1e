import { type ActorClass, defineActor } from "@lockstep/actor"
import { primaryBackup } from "lockstep"
import { describe, expect, it } from "vitest"
import { createInMemoryClient } from "../../src/dev/in-memory.ts"
import { possibleGroupsOf, purposeOf } from "../../src/group/assignment.ts"
import { type GroupAssignment, type GroupFacts, splitClasses } from "../../src/group/class-split.ts"
import { derivedGroupName } from "../../src/group/group-names.ts"
import { ASYNCHRONOUS, MERGING, QUORUMS, SYNCHRONOUS, tally, VOTING } from "./tally.ts"

const [Wallet, Cart, Visit] = [tally("Wallet", VOTING), tally("Cart", MERGING), tally("Visit", QUORUMS)]
const [Payment, Mail] = [tally("Payment", SYNCHRONOUS), tally("Mail", ASYNCHRONOUS)]

function namesIn(groups: GroupAssignment): Record<string, string> {
  return Object.fromEntries(
    [...groups].map(([group, classes]) => [group, classes.map(({ name }) => name).join()]),
  )
}

function split(
  actors: ReadonlyArray<ActorClass>,
  known: Record<string, GroupFacts> = {},
): Record<string, string> {
  return namesIn(splitClasses(actors, "shop", new Map(Object.entries(known))))
}

function createdFor(...actors: ReadonlyArray<ActorClass>): GroupFacts {
  const { mode: kind, settings, classes = [] } = purposeOf(actors) ?? {}
  return { kind, settings, classes }
}

describe("classes that name no group", () => {
  it("are split by mode and settings, and the first gets the default group", () => {
    const actors = [Cart, Payment, Mail, tally("Likes", MERGING), tally("Loan", VOTING, "bank")]
    expect(split(actors)).toEqual({
      shop: "Cart,Likes",
      "shop-primary-backup": "Payment",
      "shop-primary-backup-2": "Mail",
      bank: "Loan",
    })
    expect(namesIn(possibleGroupsOf(actors, "shop"))).toEqual({
      shop: "Cart,Payment,Mail,Likes",
      "shop-multi-master": "Cart,Likes",
      "shop-primary-backup": "Payment,Mail",
      "shop-primary-backup-2": "Payment,Mail",
      bank: "Loan",
    })
  })

  it("leave the default group to a class that names it", () => {
    expect(split([Cart, tally("Loan", VOTING, "shop"), Wallet])).toEqual({
      shop: "Loan,Wallet",
      "shop-multi-master": "Cart",
    })
  })

  it("keep their groups when classes are reordered, added or removed", () => {
    const known = { shop: createdFor(Wallet), "shop-multi-master": createdFor(Cart) }
    expect(split([Visit, Cart, Wallet], known)).toEqual({
      shop: "Wallet",
      "shop-multi-master": "Cart",
      "shop-leaderless": "Visit",
    })
    expect(split([Cart], known)).toEqual({ "shop-multi-master": "Cart" })
    expect(split([tally("Likes", MERGING)], known)).toEqual({ "shop-multi-master": "Likes" })
  })

  it("keep their group when its settings change, even if a new class has the old settings", () => {
    const hasty = primaryBackup({ replication: "synchronous", timing: { leaseMs: 500 } })
    const known = { shop: createdFor(Payment) }
    expect(split([tally("Refund", SYNCHRONOUS), tally("Payment", hasty)], known)).toEqual({
      shop: "Payment",
      "shop-primary-backup": "Refund",
    })
    expect(split([tally("AddedLater", hasty)], known)).toEqual({ shop: "AddedLater" })
  })

  it("are refused if they would leave their data behind", () => {
    expect(() => split([tally("Wallet", MERGING)], { shop: createdFor(Wallet) })).toThrow(
      "Wallet: this class uses the replication mode multi-master, but its group shop runs state-machine",
    )
    expect(() =>
      split([Payment, tally("Refund", ASYNCHRONOUS)], {
        shop: createdFor(Payment, tally("Refund", SYNCHRONOUS)),
      }),
    ).toThrow("in the same group uses")
  })

  it("take over a group without a record only if no other mode can own it", () => {
    const withoutLog = { shop: { classes: [], usesLog: false } }
    expect(split([Wallet, Cart], withoutLog)).toEqual({ shop: "Cart", "shop-state-machine": "Wallet" })
    expect(() => split([Visit, Cart], withoutLog)).toThrow('Add group: "shop" to @Replicated')
    expect(split([Visit, Cart], { ...withoutLog, "shop-leaderless": createdFor(Visit) })).toMatchObject({
      shop: "Cart",
    })
  })
})

it("derives distinct, valid names from long names", () => {
  const names = ["a", "b"].map((end) => derivedGroupName("x".repeat(63) + end, "primary-backup", 12))
  expect(new Set(names).size).toBe(2)
  expect(names[0]).toMatch(/^x{31}-[0-9a-f]{8}-primary-backup-12$/)
})

it("rejects an invalid group in @Replicated", () => {
  expect(() => defineActor(tally("Loan", VOTING, "my bank"))).toThrow(
    'the group "my bank" in @Replicated is invalid',
  )
})

it("runs classes of all modes in one in-memory client", async () => {
  const actors = [Wallet, Cart, Visit, Payment, tally("Loan", VOTING, "bank")]
  await using client = createInMemoryClient(actors)
  expect(await Promise.all(actors.map((one) => client.actor(one, "a").add()))).toEqual([1, 1, 1, 1, 1])
  expect(() => client.actor(tally("Cart", VOTING), "a")).toThrow("hosts only multi-master")
})
