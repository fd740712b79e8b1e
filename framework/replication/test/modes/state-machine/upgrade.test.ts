import { WrongBuild } from "@lockstep/actor"
import { Epoch, OPERATOR_SOURCE, CORE_ENTRIES } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { keptSchema, Tallies } from "./tallies.ts"
import { mode, sharded, Tally, TallyOfHundredths, TallyOfTenths } from "../../tally.ts"
import { runs } from "../../../../core/test/runs.ts"

/** Three replicas at version 1, which is recorded in the log. All have executed one command. */
function fleet(of = mode): Tallies {
  const group = new Tallies(of, Tally)
  group.state(1, 1)
  group.add(1)
  group.settle()
  return group
}

/** The log records version 2. All replicas have stopped at that entry and persisted its checkpoint. */
function stopped(of = mode): { readonly group: Tallies; readonly seq: number } {
  const group = fleet(of)
  const seq = group.state(2, 2)
  group.settle()
  return { group, seq }
}

/** Restarts all replicas with the new build, executes one more command, and returns their votes. */
function goesOn(group: Tallies): ReadonlySet<string> {
  for (const member of group.members) member.restart(TallyOfTenths)
  const number = group.add(1)
  group.settle()
  for (const member of group.members) group.inquire(member, number)
  return new Set(group.answers(number))
}

/** The expected votes from `goesOn` after one earlier command. */
const all = new Set(["r0", "r1", "r2"].map((name) => `${name}: 11 tenths, 1 added`))

describe("a replica whose build is older than the log's schema", () => {
  it("executes nothing after the upgrade entry", () => {
    const { group, seq } = stopped()
    const number = group.add(1)
    group.settle()
    for (const member of group.members) {
      group.inquire(member, number)
      expect(member.protocol?.status).toMatchObject({ applied: seq, executed: 1, caughtUp: false })
    }
    expect(group.answers(number)).toEqual([])
  })

  it("reports the reason once and does not halt", () => {
    const { group, seq } = stopped()
    group.settle()
    const why = `log entry ${seq} declares that class Tally is at version 2, but this build has version 1: restart this replica with code that has the class version that the group uses`
    for (const member of group.members) {
      expect(group.waitsOf(member)).toEqual([why])
      expect(member.protocol?.status.waits).toBe(why)
    }
    expect(group.halted).toEqual([])
  })

  it("takes a checkpoint at exactly that entry and attests it as durable", () => {
    const { group, seq } = stopped()
    for (const member of group.members)
      expect(keptSchema(member)).toEqual({ seq, since: seq, number: 2, versions: { Tally: 2 } })
    expect(group.holders(seq)).toBe(3)
    expect(group.member(0).protocol?.status.durable).toBe(seq)
  })

  it("attests the checkpoint after a restart if it was killed before attesting", () => {
    const group = fleet()
    const seq = group.state(2, 2)
    for (const member of group.members) {
      member.read()
      member.sync()
    }
    group.log.entries.length = seq // their attestations never reached the log
    for (const member of group.members) member.restart()
    group.settle()
    expect(group.holders(seq)).toBe(3)
    expect(group.member(1).protocol?.status).toMatchObject({ applied: seq, halted: undefined })
  })

  it.each([
    ["copies", mode],
    ["shards", sharded],
  ])("fetches the checkpoint for the new build after a disk loss and log truncation: %s", (_, of) => {
    const group = fleet(of)
    const seq = group.state(2, 2)
    group.settle([group.member(0), group.member(2)])
    group.log.firstSeq = seq
    group.member(1).lose()
    group.member(1).restart()
    expect(group.holders(seq)).toBe(2)
    group.settle()
    expect(group.member(1).protocol?.status).toMatchObject({ applied: seq, executed: 0, halted: undefined })
    expect(group.waitsOf(group.member(1)).at(-1)).toMatch(
      /restart this replica with code that has the class version that the group uses$/,
    )
    expect(keptSchema(group.member(1))).toMatchObject({ seq, since: seq, number: 2 })
    expect(group.holders(seq)).toBe(3)
    // Now another replica can lose its disk.
    group.member(0).lose()
    expect(goesOn(group)).toEqual(all)
  })

  it("waits after a disk loss if its peers hold only later checkpoints", () => {
    const { group, seq } = stopped()
    for (const index of [0, 2]) group.member(index).restart(TallyOfTenths)
    for (let i = 0; i < 6; i++) group.add(1)
    group.settle()
    group.log.firstSeq = seq + 1
    group.member(1).lose()
    group.member(1).restart()
    group.settle()
    expect(group.member(1).protocol?.status).toMatchObject({ applied: 0, executed: 0, halted: undefined })
    expect(group.waitsOf(group.member(1)).at(-1)).toMatch(
      /restart this replica with code that has the class version that the group uses$/,
    )
    group.member(1).restart(TallyOfTenths)
    group.settle()
    expect(group.member(1).protocol?.status).toMatchObject({ waits: undefined, caughtUp: true })
  })

  it("still repeats its votes on batches that it executed", () => {
    const { group } = stopped()
    const before = group.said.length
    group.inquire(group.member(2), 1)
    expect(group.said.slice(before)).toEqual([{ replica: "r2", number: 1, value: "1" }])
  })

  it("follows roster changes, so that its attestations count", () => {
    const group = fleet()
    const seq = group.state(2, 2)
    const voters = group.members.map(({ name }) => name)
    group.put(
      CORE_ENTRIES.encode("Reconfiguration", { roster: { epoch: Epoch(2), voters, standbys: [] } }),
      OPERATOR_SOURCE,
    )
    group.settle()
    expect(group.member(0).protocol?.status).toMatchObject({ durable: seq, roster: { epoch: 2 } })
  })

  it("refuses to start from a later checkpoint, and leaves it unchanged", () => {
    const { group } = stopped()
    for (const member of group.members) member.restart(TallyOfTenths)
    for (let i = 0; i < 3; i++) group.add(1)
    group.settle()
    const kept = keptSchema(group.member(0))
    expect(() => group.member(0).restart(Tally)).toThrow(WrongBuild)
    expect(() => group.member(0).restart(Tally)).toThrow(
      /type Tally at version 2, but this build has only version 1/,
    )
    expect(keptSchema(group.member(0))).toEqual(kept)
  })

  it("halts in a group without checkpoints, because no other build could continue", () => {
    const group = new Tallies(mode, Tally, { checkpoints: "none" })
    group.state(1, 1)
    group.state(2, 2)
    group.settle()
    expect(new Set(group.halted)).toEqual(new Set(["wrong-build"]))
  })
})

describe("a replica with the new build", () => {
  it("starts from the upgrade's checkpoint and executes everything after it", () => {
    const { group, seq } = stopped()
    const number = group.add(5)
    for (const member of group.members) member.restart(TallyOfTenths)
    group.settle()
    for (const member of group.members) group.inquire(member, number)
    expect(group.answers(number)).toEqual(["r0", "r1", "r2"].map((name) => `${name}: 15 tenths, 1 added`))
    expect(group.member(0).protocol?.status).toMatchObject({ waits: undefined, caughtUp: true })
    expect(group.member(0).protocol?.status.applied).toBeGreaterThan(seq)
  })

  it("waits if it is started too early, and fetches the checkpoint once its peers have taken it", () => {
    const group = fleet()
    for (let i = 0; i < 5; i++) group.add(1)
    group.settle()
    const early = group.member(2)
    early.restart(TallyOfTenths)
    const number = group.add(1)
    group.settle()
    expect(group.answers(number)).toEqual(["r0: 7", "r1: 7"])
    expect(group.waitsOf(early).at(-1)).toMatch(
      /Tally is at version 1, but this build has version 2: this replica cannot execute commands until/,
    )
    const seq = group.state(2, 2)
    group.settle()
    expect(keptSchema(early)).toMatchObject({ seq })
    const after = group.add(1)
    group.settle()
    expect(group.answers(after)).toEqual(["r2: 71 tenths, 1 added"])
  })

  it("replays none of the old build's entries after a disk loss, and stays silent until it has the checkpoint", () => {
    const { group } = stopped()
    group.add(1)
    const lost = group.member(1)
    lost.lose()
    lost.restart(TallyOfTenths)
    const before = group.said.length
    const logged = group.log.entries.length
    lost.read(1)
    group.inquire(lost, 1)
    group.pass(lost)
    expect([group.said.length, group.log.entries.length]).toEqual([before, logged])
    group.settle()
    group.inquire(lost, 2)
    expect(group.said.slice(before)).toEqual([{ replica: "r1", number: 2, value: "11 tenths, 1 added" }])
  })

  it("waits until there is a checkpoint for its own version", () => {
    const { group, seq } = stopped()
    for (const member of group.members) member.restart(TallyOfTenths)
    group.settle()
    group.member(0).restart(TallyOfHundredths)
    const number = group.add(1)
    group.settle()
    expect(group.answers(number)).toEqual(["r1: 11 tenths, 1 added", "r2: 11 tenths, 1 added"])
    expect(group.waitsOf(group.member(0)).at(-1)).toContain(
      `log entry ${seq} declares that class Tally is at version 2`,
    )
    group.state(3, 3)
    group.settle()
    for (const member of group.members) member.restart(TallyOfHundredths)
    const last = group.add(1)
    group.settle()
    expect(group.answers(last)).toEqual(["r0", "r1", "r2"].map((name) => `${name}: 111 hundredths`))
  })

  it("reassembles the checkpoint from its own and its peers' shards", () => {
    const { group, seq } = stopped(sharded)
    expect(goesOn(group)).toEqual(all)
    expect(group.members.map(({ protocol }) => (protocol?.status.applied ?? 0) >= seq)).toEqual([
      true,
      true,
      true,
    ])
  })
})

describe("the first schema in the log", () => {
  it("also covers earlier entries, so replicas with that version continue", () => {
    const group = new Tallies(mode, Tally)
    const first = group.add(1)
    group.state(1, 1)
    const second = group.add(1)
    group.settle()
    expect(group.answers(first)).toEqual(["r0: 1", "r1: 1", "r2: 1"])
    expect(group.answers(second)).toEqual(["r0: 2", "r1: 2", "r2: 2"])
    expect(group.waitsOf(group.member(0))).toEqual([])
  })

  it("makes a replica with another version discard its state and rejoin", () => {
    const group = new Tallies(mode, Tally)
    group.member(2).restart(TallyOfTenths)
    group.add(1)
    group.settle()
    group.state(1, 1)
    const number = group.add(1)
    group.settle()
    expect(group.answers(number)).toEqual(["r0: 2", "r1: 2"])
    group.state(2, 2)
    group.settle()
    const after = group.add(1)
    group.settle()
    expect(group.answers(after)).toEqual(["r2: 21 tenths, 1 added"])
  })

  it("is not needed to detect another build's checkpoint, because each checkpoint records its versions", () => {
    const group = new Tallies(mode, Tally)
    for (let i = 0; i < 3; i++) group.add(1)
    group.settle()
    expect(keptSchema(group.member(0))).toMatchObject({ number: 0, versions: { Tally: 1 } })
    group.member(0).restart(TallyOfTenths)
    const number = group.add(1)
    group.settle()
    expect(group.answers(number)).toEqual(["r1: 4", "r2: 4"])
  })

  it("is not replaced by one from a non-operator, with a wrong number, or without a change; these count as malformed", () => {
    const group = fleet()
    const before = group.replica(group.member(0).name).status.malformed
    group.state(2, 2, "client.client")
    group.state(2, 2, "replica.r0")
    group.state(1, 2)
    group.state(3, 2)
    group.state(2, 1)
    const number = group.add(1)
    group.settle()
    expect(group.answers(number)).toEqual(["r0: 2", "r1: 2", "r2: 2"])
    expect(group.member(0).protocol?.status.malformed).toBe(before + 5)
  })
})

describe("an upgrade under any order of events", () => {
  type Event = { readonly what: (typeof EVENTS)[number]; readonly who: number; readonly size: number }
  const EVENTS = [
    "command",
    "command",
    "read",
    "read",
    "read",
    "sync",
    "tick",
    "kill",
    "lose",
    "new",
    "ask",
  ] as const
  const events: fc.Arbitrary<ReadonlyArray<Event>> = fc.array(
    fc.record({
      what: fc.constantFrom(...EVENTS),
      who: fc.nat({ max: 2 }),
      size: fc.integer({ min: 1, max: 9 }),
    }),
    { minLength: 20, maxLength: 120 },
  )

  /** With f = 1, only this replica may lose its state. */
  const unlucky = 2

  it("makes every replica execute each command with the version in force at its position", async () => {
    const law = fc.property(events, fc.nat({ max: 60 }), fc.nat({ max: 60 }), (given, firstAt, secondAt) => {
      const group = new Tallies(mode, Tally)
      const stated: Array<number> = []
      const state = (): void => void stated.push(group.state(stated.length + 1, stated.length + 1))
      const upgradeSeq = (): number => stated[1] ?? Number.POSITIVE_INFINITY
      for (const [at, event] of given.entries()) {
        if (at === firstAt) state()
        if (at === firstAt + secondAt && stated.length === 1) state()
        const isHeld = group.holders(upgradeSeq()) >= mode.holders
        happen(group, event, isHeld ? "all" : stated.length > 0 ? "the unlucky one" : "nobody")
      }
      while (stated.length < 2) state()
      group.settle()
      for (const member of group.members) member.restart(TallyOfTenths)
      const last = group.add(1)
      group.settle()
      for (const member of group.members)
        for (let number = 1; number <= last; number++) group.inquire(member, number)
      const right = expected(group, upgradeSeq())
      for (const { number, value } of group.said) expect(value).toBe(right.get(number))
      expect(new Set(group.answers(last)).size).toBe(3)
      expect(new Set(group.members.map(({ protocol }) => protocol?.status.stateDigest())).size).toBe(1)
      expect(group.halted).toEqual([])
    })
    await fc.assert(law, { numRuns: runs(150), endOnFailure: true })
  })

  function happen(
    group: Tallies,
    { what, who, size }: Event,
    mayUpgrade: "all" | "the unlucky one" | "nobody",
  ): void {
    const member = group.member(who)
    switch (what) {
      case "command":
        return void group.add(size)
      case "read":
        return member.read(size)
      case "sync":
        return member.sync()
      case "tick":
        return group.pass(member)
      case "kill":
        return member.restart()
      case "lose":
        if (who !== unlucky) return
        member.lose()
        return member.restart()
      case "new":
        if (mayUpgrade === "all" || (mayUpgrade !== "nobody" && who === unlucky))
          member.restart(TallyOfTenths)
        return
      case "ask":
        return group.inquire(member, size)
    }
  }

  /** Computes the results of a single machine that switches builds at the upgrade entry. */
  function expected(group: Tallies, upgradeSeq: number): ReadonlyMap<number, string> {
    const right = new Map<number, string>()
    const [tally, tenths] = [new Tally(), new TallyOfTenths()]
    for (const { seq, number, amount } of group.commands) {
      if (seq < upgradeSeq) {
        right.set(number, tally.add(amount))
        tenths.tenths = tally.count * 10
      } else right.set(number, tenths.add(amount))
    }
    return right
  }
})
