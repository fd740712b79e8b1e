import {
  type StoredBatchResult,
  ClientId,
  digest,
  InvariantViolated,
  SessionId,
  type SessionLimits,
  SessionTable,
} from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { SessionModel } from "./session-model.ts"
import { runs } from "./runs.ts"

const limits: fc.Arbitrary<SessionLimits> = fc.record({
  sessionsMax: fc.integer({ min: 1, max: 3 }),
  answerBytesMax: fc.integer({ min: 1, max: 30 }),
  answersMax: fc.integer({ min: 1, max: 4 }),
  answerBytesTotalMax: fc.constant(1_000_000),
})

/** Any log entry: from a correct or a faulty client, late, duplicated or reordered. */
const step = fc.oneof(
  { weight: 1, arbitrary: fc.record({ do: fc.constant("open" as const), client: fc.nat(2) }) },
  {
    weight: 12,
    arbitrary: fc.record({
      do: fc.constant("batch" as const),
      session: fc.nat(4),
      stranger: fc.nat(9).map((n) => n === 0),
      number: fc.nat(20),
      count: fc.integer({ min: 1, max: 3 }),
      unsettled: fc.oneof(fc.constant(Infinity), fc.nat(20)),
      outcomeBytes: fc.nat(12),
    }),
  },
)

describe("for any log, a session table", () => {
  it("never executes a command number twice, and returns the first result for a duplicate batch", async () => {
    const seen = new Set<string>()
    const law = fc.property(limits, fc.array(step, { maxLength: 120, size: "max" }), (bounds, steps) => {
      const history = new SessionModel(bounds)
      const table = new SessionTable(bounds)
      const rooms: Array<readonly [number, number]> = []
      for (const [i, next] of steps.entries()) {
        const seq = i + 1
        if (next.do === "open") {
          table.open(SessionId(seq), client(next.client))
          history.open(SessionId(seq), client(next.client))
        } else {
          const session = history.opened[next.session % Math.max(1, history.opened.length)]
          const batch = {
            session: session?.id ?? SessionId(999),
            client: next.stranger || session === undefined ? client(9) : session.client,
            number: next.number,
            settledBelow: Math.max(0, next.number - next.unsettled),
            commands: { length: next.count },
          }
          const admission = table.admit(batch)
          history.check(batch, admission)
          seen.add(admission._tag)
          if (admission._tag === "Fresh") {
            const room = table.outcomeCapacityBytes(batch)
            rooms.push([
              room,
              history.capacityBytesFor(batch, (number) => table.find(batch.client, batch.session, number)),
            ])
            const answer = answerTo(batch, seq, room === 0 ? 0 : next.outcomeBytes)
            table.record(answer)
            history.record(answer)
          }
          history.settle(batch)
        }
        const wrong = history.violation((of, number) => table.find(of.client, of.id, number))
        expect([table.size, wrong]).toEqual([history.kept.length, undefined])
      }
      expect(rooms.map(([found]) => found)).toEqual(rooms.map(([, expected]) => expected))
    })
    await fc.assert(law, { numRuns: runs(200) })
    expect([...seen].toSorted()).toEqual(["Answered", "Expired", "Fresh", "Overlapping", "Settled"])
  })
})

describe("a correct client's duplicated and reordered batches", () => {
  it("are each executed once, and duplicates get the first result until it is settled", async () => {
    const counts = fc.array(fc.integer({ min: 1, max: 5 }), { minLength: 1, maxLength: 30 })
    const deliveries = fc.array(fc.tuple(fc.nat(), fc.nat(3)), { maxLength: 150 })
    const law = fc.property(counts, deliveries, fc.boolean(), (sizes, order, settles) => {
      const table = open(SESSION, alice)
      const executed = new Map<number, StoredBatchResult>()
      let settledBelow = 0
      const batches = sizes.map((count, i) => batchAt(sum(sizes.slice(0, i)), count))
      const everything = [...order.map(([at]) => at % batches.length), ...batches.keys()]
      for (const [i, at] of everything.entries()) {
        const batch = batches[at] ?? raise()
        // The batch was sealed either before any earlier result arrived, or after all results so far.
        const floor = settles ? Math.min(batch.number, unansweredFrom(batches, executed)) : 0
        const answer = executed.get(batch.number)
        const heard = batch.number < settledBelow ? { _tag: "Settled" } : { _tag: "Answered", answer }
        const admission = table.admit({ ...batch, settledBelow: floor })
        expect(admission).toEqual(answer === undefined ? { _tag: "Fresh" } : heard)
        settledBelow = Math.max(settledBelow, floor)
        if (answer !== undefined) continue
        executed.set(batch.number, answerTo(batch, i + 10, 8))
        table.record(executed.get(batch.number) ?? raise())
      }
      expect(executed.size).toBe(batches.length)
    })
    await fc.assert(law, { numRuns: runs(300) })
  })
})

describe("a session", () => {
  it("returns a stored result until the client settles it", () => {
    const table = open(SESSION, alice)
    const first = run(table, batchAt(0, 2))
    expect(table.admit(batchAt(0, 2))).toEqual({ _tag: "Answered", answer: first })
    run(table, { ...batchAt(2, 1), settledBelow: 2 })
    expect(table.admit(batchAt(0, 2))._tag).toBe("Settled")
    expect(table.find(alice, SESSION, 0)).toBe(undefined)
  })

  it("keeps a partly settled result", () => {
    const table = open(SESSION, alice)
    const first = run(table, batchAt(0, 3))
    run(table, { ...batchAt(3, 1), settledBelow: 2 })
    expect(table.find(alice, SESSION, 0)).toBe(first)
    expect(table.admit(batchAt(2, 1))._tag).toBe("Overlapping")
  })

  it("admits a late batch after higher-numbered ones", () => {
    const table = open(SESSION, alice)
    run(table, batchAt(10, 5))
    expect(table.admit(batchAt(5, 5))._tag).toBe("Fresh")
    expect(table.admit(batchAt(5, 6))._tag).toBe("Overlapping")
    expect(table.admit(batchAt(14, 9))._tag).toBe("Overlapping")
    expect(table.admit(batchAt(10, 4))._tag).toBe("Overlapping")
  })

  it("drops its oldest result at the limit, but remembers that the batch was executed", () => {
    const table = open(SESSION, alice, { answersMax: 2 })
    for (const number of [4, 2, 0]) run(table, batchAt(number, 1))
    expect([4, 2, 0].map((number) => table.admit(batchAt(number, 1))._tag)).toEqual([
      "Expired",
      "Answered",
      "Answered",
    ])
    expect(table.admit(batchAt(3, 2))._tag).toBe("Overlapping")
    expect(table.admit(batchAt(3, 1))._tag).toBe("Fresh")
  })

  it("counts only unsettled results against its byte capacity", () => {
    const table = open(SESSION, alice, { answerBytesMax: 10 })
    const next = { ...batchAt(2, 1), settledBelow: 1 }
    expect(table.outcomeCapacityBytes(next)).toBe(10)
    run(table, batchAt(0, 1), 6)
    expect([table.outcomeCapacityBytes(batchAt(1, 1)), table.outcomeCapacityBytes(next)]).toEqual([4, 10])
    run(table, batchAt(1, 1), 5)
    expect([table.outcomeCapacityBytes(batchAt(2, 1)), table.outcomeCapacityBytes(next)]).toEqual([0, 5])
    expect([0, 1].map((number) => table.find(alice, SESSION, number)?.number)).toEqual([0, 1])
  })

  it("loses its results first if it is the least recently used and the total byte limit is exceeded", () => {
    const table = open(SESSION, alice, { answerBytesTotalMax: 500 })
    const [other, mine] = [SessionId(2), batchAt(0, 1)]
    table.open(other, bob)
    run(table, mine, 6)
    const theirs = { ...batchAt(0, 1), client: bob, session: other }
    expect(table.admit(theirs)._tag).toBe("Fresh")
    table.record(answerTo(theirs, 2, 6))
    expect(table.find(alice, SESSION, 0)).toBeUndefined()
    expect(table.find(bob, other, 0)?.seq).toBe(2)
    expect(table.admit(mine)._tag).toBe("Expired")
  })

  it("counts a per-result overhead, so many small results also reach the limit", () => {
    const table = open(SESSION, alice, { answerBytesTotalMax: 10_000 })
    const numbers = Array.from({ length: 100 }, (_, number) => number)
    for (const number of numbers) run(table, batchAt(number, 1), 1)
    const kept = numbers.filter((number) => table.find(alice, SESSION, number) !== undefined)
    expect(kept.length).toBeLessThan(30)
    expect(kept.at(-1)).toBe(99)
  })

  it("rejects numbers below a forgotten batch, which may have been executed", () => {
    const table = open(SESSION, alice, { answersMax: 1 })
    for (const number of [8, 10, 12]) run(table, batchAt(number, 1))
    expect([0, 7, 8].map((number) => table.admit(batchAt(number, 1))._tag)).toEqual([
      "Expired",
      "Expired",
      "Expired",
    ])
    expect([9, 11, 13].map((number) => table.admit(batchAt(number, 1))._tag)).toEqual([
      "Fresh",
      "Fresh",
      "Fresh",
    ])
  })

  it("is invisible to other clients' batches and lookups", () => {
    const table = open(SESSION, alice)
    run(table, batchAt(0, 1))
    expect(table.admit({ ...batchAt(0, 1), client: bob })._tag).toBe("Expired")
    expect(table.find(bob, SESSION, 0)).toBe(undefined)
    expect([alice, bob].map((one) => table.isOpen(one, SESSION))).toEqual([true, false])
  })
})

describe("sessions over the limit", () => {
  it("are evicted in order of their last batch, ignoring lookups and other clients' batches", () => {
    const table = open(SESSION, alice, { sessionsMax: 2 })
    run(table, batchAt(0, 1))
    table.open(SessionId(2), bob)
    table.admit(batchAt(1, 1))
    table.open(SessionId(3), bob)
    expect([SESSION, 2, 3].map((id) => table.isOpen(id === SESSION ? alice : bob, SessionId(id)))).toEqual([
      true,
      false,
      true,
    ])
    expect(table.find(alice, SESSION, 0)?.number).toBe(0)
    table.admit({ ...batchAt(1, 1), client: bob })
    table.open(SessionId(4), bob)
    expect(table.isOpen(alice, SESSION)).toBe(false)
    expect(table.admit(batchAt(0, 1))._tag).toBe("Expired")
    expect(table.size).toBe(2)
  })
})

describe("a session table restored from a checkpoint", () => {
  it("equals the original, including its evictions", async () => {
    const batch = fc.record({ session: fc.integer({ min: 1, max: 3 }), bytes: fc.nat(12) })
    await fc.assert(
      fc.property(fc.array(batch, { minLength: 1, maxLength: 30 }), fc.nat(30), (batches, takenAt) => {
        const small = { sessionsMax: 3, answerBytesMax: 30, answersMax: 4, answerBytesTotalMax: 20 }
        const table = new SessionTable(small)
        table.trackChanges()
        for (const session of [1, 2, 3]) table.open(SessionId(session), alice)
        const kept = new Map(table.takeChanges())
        for (const [index, { session, bytes }] of batches.entries()) {
          const next = { ...batchAt(index, 1), session: SessionId(session) }
          if (table.admit(next, index + 4)._tag === "Fresh") table.record(answerTo(next, index + 4, bytes))
          // One checkpoint in the middle and one at the end.
          if (index === takenAt || index === batches.length - 1)
            for (const [id, row] of table.takeChanges()) kept.set(id, row)
        }
        const restored = new SessionTable(small)
        restored.restore(new Map([...kept].flatMap(([id, row]) => (row === undefined ? [] : [[id, row]]))))
        for (const [index, { session }] of batches.entries()) {
          const again = { ...batchAt(index, 1), session: SessionId(session) }
          expect(restored.peek(again)).toEqual(table.peek(again))
        }
      }),
    )
  })
})

describe("a misused session table", () => {
  it("throws on opening a session twice or recording a result for an unknown session", () => {
    const table = open(SESSION, alice)
    expect(() => table.open(SESSION, bob)).toThrow(InvariantViolated)
    expect(() => table.record(answerTo({ ...batchAt(0, 1), session: SessionId(9) }, 1, 0))).toThrow(
      InvariantViolated,
    )
  })
})

const SESSION = SessionId(1)
const alice = ClientId("alice")
const bob = ClientId("bob")

function client(index: number): ClientId {
  return ClientId(`c${index}`)
}

function open(session: SessionId, of: ClientId, changes: Partial<SessionLimits> = {}): SessionTable {
  const table = new SessionTable({
    sessionsMax: 10,
    answerBytesMax: 1000,
    answersMax: 100,
    answerBytesTotalMax: 1_000_000,
    ...changes,
  })
  table.open(session, of)
  return table
}

function batchAt(number: number, count: number) {
  return { client: alice, session: SESSION, number, settledBelow: 0, commands: { length: count } }
}

type TestBatch = ReturnType<typeof batchAt>

function answerTo(batch: TestBatch, seq: number, bytes: number): StoredBatchResult {
  const { session, number, commands } = batch
  const outcomes = Buffer.alloc(bytes, seq)
  return { seq, chain: digest(String(seq)), session, number, count: commands.length, outcomes }
}

/** Executes a batch that must be fresh. */
function run(table: SessionTable, batch: TestBatch, bytes = 1): StoredBatchResult {
  expect(table.admit(batch)).toEqual({ _tag: "Fresh" })
  const answer = answerTo(batch, batch.number + 100, bytes)
  table.record(answer)
  return answer
}

function unansweredFrom(
  batches: ReadonlyArray<TestBatch>,
  executed: ReadonlyMap<number, StoredBatchResult>,
): number {
  return batches.find(({ number }) => !executed.has(number))?.number ?? Infinity
}

function sum(numbers: ReadonlyArray<number>): number {
  return numbers.reduce((total, number) => total + number, 0)
}

function raise(): never {
  throw new Error("there is a batch")
}

describe("merging another replica's copy of a session", () => {
  const answered = (numbers: ReadonlyArray<number>, settledBelow = 0) => {
    const table = new SessionTable()
    table.trackChanges()
    table.open(SessionId(1), ClientId("c"))
    for (const number of numbers) {
      table.admit(
        { client: ClientId("c"), session: SessionId(1), number, settledBelow, commands: [0] },
        number,
      )
      const of = { seq: number, chain: digest(""), session: SessionId(1), number, count: 1 }
      table.record({ ...of, outcomes: Buffer.of(number) })
    }
    return { table, bytes: table.takeChanges().get(SessionId(1)) as Buffer } // the session has changed, so it has a row
  }
  const look = (table: SessionTable, number: number): string =>
    table.peek({ client: ClientId("c"), session: SessionId(1), number, commands: [0] })._tag

  it("keeps the results of both copies, except settled ones", () => {
    const [one, other] = [answered([1, 2, 3]), answered([4, 5], 2)]
    for (const { table, bytes } of [
      { table: one.table, bytes: other.bytes },
      { table: other.table, bytes: one.bytes },
    ]) {
      table.join(SessionId(1), bytes)
      expect([1, 2, 5, 6].map((number) => look(table, number))).toEqual([
        "Settled",
        "Answered",
        "Answered",
        "Fresh",
      ])
    }
  })

  it("creates the session if it is unknown", () => {
    const table = new SessionTable()
    table.join(SessionId(1), answered([1]).bytes)
    expect([table.size, look(table, 1)]).toEqual([1, "Answered"])
  })
})

describe("a stored result", () => {
  it("does not retain the buffer that it was a part of", () => {
    const [table, session, owner] = [new SessionTable(), SessionId(1), ClientId("client")]
    const batch = { session, client: owner, number: 0, settledBelow: 0, commands: { length: 1 } }
    table.open(session, owner)
    table.record({ seq: 2, chain: digest(""), session, number: 0, count: 1, outcomes: Buffer.from("done") })
    const found = table.admit(batch, 3)
    expect(found._tag === "Answered" && found.answer.outcomes.buffer.byteLength).toBe(4)
  })
})
