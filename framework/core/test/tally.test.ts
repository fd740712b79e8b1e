import { voteRequirementFor, ReplicaId, type VoteTallyStatus, VoteTally } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { runs } from "./runs.ts"

const names = Array.from({ length: 7 }, (_, i) => ReplicaId(`r${i}`))

interface Vote {
  readonly replica: ReplicaId
  readonly statement: string
  readonly position: number
}

/**
 * Like a real statement, this one includes its position, so statements for different positions never match.
 */
function vote(replica: ReplicaId, said: string, position: number): Vote {
  return { replica, statement: `${said} at ${position}`, position }
}

function cast(tally: VoteTally, { replica, statement, position }: Vote): ReturnType<VoteTally["add"]> {
  return tally.add(replica, statement, position)
}

/**
 * Any group size and quorum, with votes from members and non-members in any order, including duplicate and
 * conflicting votes.
 */
const ballot = fc.integer({ min: 1, max: 4 }).chain((size) =>
  fc.record({
    replicas: fc.constant(names.slice(0, size)),
    needed: fc.integer({ min: 1, max: size }),
    votes: fc.array(
      fc
        .tuple(fc.constantFrom(...names.slice(0, 5)), fc.constantFrom("a", "b", "c"), fc.nat(2))
        .map(([replica, said, position]) => vote(replica, said, position)),
      { maxLength: 12 },
    ),
  }),
)

describe("a tally of 2f+1 replicas that needs f+1 votes", () => {
  /**
   * A batch is at one or more log positions. Correct replicas vote alike for each position, and some votes
   * are lost.
   */
  const election = fc.integer({ min: 0, max: 3 }).chain((faults) =>
    fc.record({
      faults: fc.constant(faults),
      liars: fc.shuffledSubarray(names.slice(0, 2 * faults + 1), { maxLength: faults }),
      lies: fc.array(fc.tuple(fc.nat(), fc.constantFrom("truth", "lie", "another lie"), fc.nat(9)), {
        maxLength: 12,
      }),
      positions: fc.uniqueArray(fc.nat(9), { minLength: 1, maxLength: 3 }),
      lost: fc.array(fc.boolean(), { maxLength: 12 }),
      order: fc.array(fc.nat(), { minLength: 30, maxLength: 30 }),
    }),
  )

  it("always decides, and only on a correct statement, for any votes of f faulty replicas in any order", async () => {
    const law = fc.property(election, ({ faults, liars, lies, positions, lost, order }) => {
      const { replicas, votes: needed } = voteRequirementFor(faults, "byzantine")
      const members = names.slice(0, replicas)
      const correct = members.filter((name) => !liars.includes(name))
      const last = Math.max(...positions)
      const truths = correct
        .flatMap((replica) => positions.map((position) => vote(replica, "truth", position)))
        .filter(({ position }, i) => position === last || !lost[i])
      const lied = lies.flatMap(([by, said, position]) =>
        pick(liars, by).map((liar) => vote(liar, said, position)),
      )
      const tally = new VoteTally({ needed, replicas: members })
      const possible = [undefined, ...positions.map((position) => `truth at ${position}`)]
      for (const next of shuffled(order, [...truths, ...lied])) {
        cast(tally, next)
        expect(tally.status._tag).not.toBe("Impossible")
        expect(possible).toContain(decision(tally.status))
      }
      expect(tally.status._tag).toBe("Decided")
    })
    await fc.assert(law, { numRuns: runs(1000) })
  })
})

describe("a tally", () => {
  it("is Impossible exactly when no future votes could decide it", async () => {
    const seen = new Set<string>()
    const law = fc.property(ballot, ({ needed, replicas, votes }) => {
      const tally = new VoteTally({ needed, replicas })
      for (const next of votes) cast(tally, next)
      expect([prospect(tally, needed, replicas), "Decided"]).toContain(tally.status._tag)
      seen.add(tally.status._tag)
    })
    // Random ballots are seldom Impossible, so each status has an example.
    const pair = names.slice(0, 2)
    const examples = ["a", "aa", "ab"].map(
      (said): [{ needed: number; replicas: typeof pair; votes: Array<Vote> }] => [
        { needed: 2, replicas: pair, votes: Array.from(said, (one, i) => vote(ReplicaId(`r${i}`), one, 0)) },
      ],
    )
    await fc.assert(law, { numRuns: runs(1000) + examples.length, examples })
    expect([...seen].toSorted()).toEqual(["Decided", "Impossible", "Waiting"])
  })

  it("is Decided as soon as enough votes match, and never changes its decision", async () => {
    const law = fc.property(ballot, ({ needed, replicas, votes }) => {
      const tally = new VoteTally({ needed, replicas })
      const holders = (statement: string | undefined): number =>
        [...tally.votes.values()].filter((other) => other === statement).length
      let decided: string | undefined
      for (const next of votes) {
        cast(tally, next)
        if (holders(next.statement) >= needed) decided ??= next.statement
        expect(decision(tally.status)).toBe(decided)
      }
      return decided === undefined || holders(decided) >= needed
    })
    await fc.assert(law, { numRuns: runs(1000) })
  })

  it("counts each member's first vote for its latest position, and classifies the other votes", async () => {
    const law = fc.property(ballot, ({ replicas, votes }) => {
      const tally = new VoteTally({ needed: 99, replicas })
      const counted = new Map<ReplicaId, Vote>()
      for (const next of votes) {
        const verdict = verdictOn(next, counted.get(next.replica), replicas)
        expect(cast(tally, next)).toBe(verdict)
        if (verdict === "counted") counted.set(next.replica, next)
      }
      expect([...tally.votes]).toEqual([...counted].map(([replica, { statement }]) => [replica, statement]))
      expect(tally.missing).toEqual(replicas.filter((replica) => !counted.has(replica)))
    })
    await fc.assert(law, { numRuns: runs(1000) })
  })

  it("is Waiting before the first vote", () => {
    const tally = new VoteTally({ needed: 2, replicas: names.slice(0, 3) })
    expect([tally.status, tally.missing]).toEqual([{ _tag: "Waiting" }, names.slice(0, 3)])
  })

  it("is not decided by repeated votes from one replica", () => {
    const tally = new VoteTally({ needed: 2, replicas: names.slice(0, 3) })
    for (const position of [1, 1, 2, 3, 1]) cast(tally, vote(ReplicaId("r0"), "a", position))
    expect(tally.status).toEqual({ _tag: "Waiting" })
  })
})

function verdictOn(next: Vote, before: Vote | undefined, replicas: ReadonlyArray<ReplicaId>): string {
  if (!replicas.includes(next.replica)) return "stranger"
  if (before === undefined || next.position > before.position) return "counted"
  if (next.position < before.position) return "superseded"
  return next.statement === before.statement ? "repeated" : "equivocated"
}

/**
 * Computes the expected status by trying every continuation. A silent replica may still cast any known or new
 * statement. A replica that has voted may still cast a known statement for a later position.
 */
function prospect(
  tally: VoteTally,
  needed: number,
  replicas: ReadonlyArray<ReplicaId>,
): "Waiting" | "Impossible" {
  const positionOf = (statement: string): number => Number(statement.split(" at ")[1])
  const said = [...new Set(tally.votes.values())]
  let endings: ReadonlyArray<ReadonlyArray<string>> = [[]]
  for (const replica of replicas) {
    const current = tally.votes.get(replica)
    const choices =
      current === undefined
        ? [...said, "news at 9"]
        : [current, ...said.filter((other) => positionOf(other) > positionOf(current))]
    endings = endings.flatMap((ending) => choices.map((choice) => ending.concat(choice)))
  }
  const decides = (ending: ReadonlyArray<string>): boolean =>
    ending.some((one) => ending.filter((other) => other === one).length >= needed)
  return endings.some(decides) ? "Waiting" : "Impossible"
}

function decision(standing: VoteTallyStatus): string | undefined {
  return standing._tag === "Decided" ? standing.statement : undefined
}

function shuffled(order: ReadonlyArray<number>, votes: ReadonlyArray<Vote>): ReadonlyArray<Vote> {
  return votes
    .map((each, i) => ({ each, at: order[i % order.length] ?? 0 }))
    .toSorted((a, b) => a.at - b.at)
    .map(({ each }) => each)
}

function pick<Item>(items: ReadonlyArray<Item>, at: number): ReadonlyArray<Item> {
  return items.length === 0 ? [] : items.slice(at % items.length).slice(0, 1)
}
