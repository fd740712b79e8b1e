import {
  ClientId,
  decodeEnvelope,
  Epoch,
  GroupName,
  type LockstepError,
  type Outcome,
  OutcomeUnknown,
  Overloaded,
  Partition,
  ReplicaId,
  SessionExpired,
  SessionId,
  sliceOf,
} from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { ClientBatch } from "../../src/client/client-batch.ts"
import { ClientSession } from "../../src/client/client-session.ts"
import { DEFAULT_CLIENT_LIMITS } from "../../src/protocol/limits.ts"
import type { SubmittedCall } from "../../src/protocol/mode.ts"

/** The minimal batch that a mode can define. */
class Sent extends ClientBatch<SubmittedCall> {
  readonly isPrompt = true
}

const DONE: Outcome = { _tag: "Returned", value: undefined }
const refused = (reason: "SessionExpired" | "Postponed"): Outcome => ({ _tag: "Refused", reason, detail: "" })
const ONCE = { isOnlyCopy: true }

function call(): SubmittedCall {
  return {
    type: "bank/Account",
    member: "deposit",
    key: "a",
    args: sliceOf(Buffer.alloc(1)),
    trace: undefined,
  }
}

function unknown(): LockstepError {
  const said = { needed: 1, testimonies: [], missing: [], command: undefined, detail: "" }
  return new OutcomeUnknown(said)
}

/**
 * Returns an open session. The test acknowledges the opening itself, as in modes whose replicas need none.
 */
function opened(): ClientSession<SubmittedCall, Sent> {
  const session = new ClientSession<SubmittedCall, Sent>(
    {
      client: ClientId("c"),
      group: GroupName("g"),
      partition: Partition(0),
      logId: "log",
      roster: { epoch: Epoch(1), voters: [ReplicaId("r0")], standbys: [] },
      limits: DEFAULT_CLIENT_LIMITS,
    },
    (batch) => new Sent(batch),
  )
  session.settle(send(session, call()), { outcomes: [DONE] }, ONCE)
  session.takeOutputs()
  return session
}

/** Submits calls and returns their batch. */
function send(session: ClientSession<SubmittedCall, Sent>, ...calls: ReadonlyArray<SubmittedCall>): Sent {
  for (const each of calls) session.submit(each, 0)
  return next(session)
}

function next(session: ClientSession<SubmittedCall, Sent>): Sent {
  const batch = session.next(0)
  if (batch === undefined) throw new Error("nothing is to be sent")
  if (batch.kind !== "opening") return batch
  session.handleOpened(batch, SessionId(batch.number + 1))
  return next(session)
}

function settledBelow({ payload }: Sent): number | undefined {
  const envelope = decodeEnvelope(payload)
  return envelope._tag === "Batch" ? envelope.settledBelow : undefined
}

describe("a client session", () => {
  it("keeps `settledBelow` at the oldest in-flight or undecided batch", () => {
    const session = opened()
    const [first, second] = [send(session, call(), call()), send(session, call())]
    expect([first.number, second.number]).toEqual([2, 4])
    session.settle(second, { outcomes: [DONE] }, ONCE)
    expect(settledBelow(send(session, call()))).toBe(first.number)
    session.giveUp(first, unknown)
    expect(settledBelow(send(session, call()))).toBe(first.number)
  })

  it("resends a batch in a new session after expiry, unless it may have been executed", () => {
    const session = opened()
    const [once, twice] = [send(session, call()), send(session, call())]
    session.settle(twice, { outcomes: [refused("SessionExpired")] }, { isOnlyCopy: false })
    expect(session.takeOutputs()).toMatchObject([{ _tag: "Fail", error: expect.any(SessionExpired) }])
    session.settle(once, { outcomes: [refused("SessionExpired")] }, ONCE)
    expect(session.takeOutputs()).toEqual([])
    const again = next(session)
    expect(again.calls).toEqual(once.calls)
    expect(again.session).not.toBe(once.session)
  })

  it("resends postponed commands and settles the rest", () => {
    const session = opened()
    const calls = [call(), call()]
    session.settle(send(session, ...calls), { outcomes: [DONE, refused("Postponed")] }, ONCE)
    expect(session.takeOutputs()).toMatchObject([{ _tag: "Settle", outcomes: [DONE] }])
    expect(next(session).calls).toEqual(calls.slice(1))
  })

  it("retries a command under its original number", () => {
    const session = opened()
    const batch = send(session, call(), call())
    session.giveUp(batch, unknown)
    const again = call()
    expect(session.retry(batch.number + 1, again, 0, unknown)).toBe(batch)
    expect(batch.calls).toEqual([undefined, again])
  })

  it("fails the waiting calls if the session opening is refused", () => {
    const session = opened()
    const last = send(session, call())
    session.settle(last, { outcomes: [refused("SessionExpired")] }, ONCE)
    const opening = session.next(0)
    if (opening?.kind !== "opening") throw new Error("another session is opened")
    session.refuse(opening, () => new Overloaded("full"))
    expect(session.takeOutputs()).toMatchObject([{ _tag: "Fail", call: last.calls[0] }])
  })
})

describe("a session whose caller exceeds its rate limit", () => {
  const THROTTLED: Outcome = { _tag: "Refused", reason: "Throttled", detail: "10 10 1" }
  const failuresOf = (session: ClientSession<SubmittedCall, Sent>) =>
    session.takeOutputs().flatMap((output) => (output._tag === "Fail" ? [output.error] : []))

  it("fails the refused call and the queued ones, and settles the others", () => {
    const session = opened()
    const [first, second] = [call(), call()]
    const batch = send(session, first, second)
    session.submit(call(), 0)
    session.settle(batch, { outcomes: [DONE, THROTTLED] }, ONCE)
    const overloaded = { _tag: "Fail", error: expect.any(Overloaded) }
    expect(session.takeOutputs()).toMatchObject([overloaded, overloaded, { calls: [first, undefined] }])
    expect(session.busy).toBe(false)
  })

  it("sends twice the limit for two seconds, and fails the surplus only at the next tick", () => {
    const session = opened()
    session.settle(send(session, call()), { outcomes: [THROTTLED] }, ONCE)
    session.takeOutputs()
    for (let i = 0; i < 5; i++) session.submit(call(), 100)
    expect([next(session).calls.length, failuresOf(session).length]).toEqual([2, 0])
    session.expireWaiting(120, unknown)
    expect(failuresOf(session)).toEqual(Array.from({ length: 3 }, () => expect.any(Overloaded)))
    for (let i = 0; i < 50; i++) session.submit(call(), 2000)
    expect(next(session).calls).toHaveLength(50)
  })

  it("never resends a batch with a refused call, even if another of its calls is retried", () => {
    const session = opened()
    const batch = send(session, call(), call())
    session.giveUp(batch, unknown)
    expect(session.retry(batch.number + 1, call(), 0, unknown)).toBe(batch)
    session.settle(batch, { outcomes: [DONE, THROTTLED] }, ONCE)
    session.takeOutputs()
    const again = call()
    expect(session.retry(batch.number, again, 0, unknown)).toBeUndefined()
    expect(session.takeOutputs()).toMatchObject([{ calls: [again, undefined], outcomes: [DONE, THROTTLED] }])
  })
})
