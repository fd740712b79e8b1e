import {
  type Action,
  eventHeadersOf,
  eventTraceOf,
  handlerTraceOf,
  inheritedTraceOf,
  runTraceOf,
} from "@lockstep/actor"
import { GroupName, Partition } from "@lockstep/core"
import { TransactionalOutbox } from "@lockstep/replication"
import { expect, it } from "vitest"

const group = GroupName("own")
const SAMPLED = `00-${"a".repeat(32)}-${"b".repeat(16)}-01`
const WHOLE = `${SAMPLED}\nshop=blue\ntenant=acme`
const target = { type: "T", key: "k", member: "m", args: new Uint8Array() }
const SEND: ReadonlyArray<Action> = [{ _tag: "Send", group, ...target, timer: undefined }]

/** Returns the traces of a first message, and of the one that its handler sends. */
function chainOf(semantics: number, start: (outbox: TransactionalOutbox) => void): ReadonlyArray<string> {
  const place = { group, partition: Partition(0), partitions: 1, logId: "log", quorum: 1 }
  const outbox = new TransactionalOutbox({ ...place, definitions: new Map(), semantics: () => semantics })
  outbox.begin(7)
  start(outbox)
  return Array.from(outbox.takeReady(2), (delivery) => {
    outbox.complete(delivery, { actions: SEND, failure: undefined })
    return delivery.message.trace
  })
}

const called = (trace: string) => (outbox: TransactionalOutbox) =>
  outbox.record({ ...target, trace, hops: 0 }, SEND)
const received = (trace: string, kind: "message" | "recurring") => (outbox: TransactionalOutbox) =>
  outbox.router.route(group, { ...target, kind, senderType: "T", senderKey: "k", trace, hops: 0, missed: 0 })

it("pins the stored trace contexts of rules 4, and the ids that they derive", () => {
  const derived = [
    runTraceOf({ trace: SAMPLED, token: "t" }, 1),
    handlerTraceOf(SAMPLED, { kind: "recurring", id: "log/1" }),
  ]
  expect([...chainOf(4, called(WHOLE)), ...derived].map((one) => JSON.stringify(one).slice(1, -1)))
    .toMatchInlineSnapshot(`
    [
      "00-aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa-bbbbbbbbbbbbbbbb-01\\nshop=blue\\t\\t7\\ntenant=acme",
      "00-aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa-356625f5ddb2f613-01\\nshop=blue\\t\\t7\\ntenant=acme",
      "00-aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa-0e48380adf797695-01",
      "00-356625f5ddb2f6134855fede6af610ea-782a60fd8d82161d-01",
    ]
  `)
})

it("passes on only the traceparent under rules 3, as the earlier replicas in the group do", () => {
  expect(chainOf(3, called(WHOLE))).toEqual([SAMPLED, SAMPLED])
  const [newer = ""] = chainOf(4, called(WHOLE))
  for (const kind of ["message", "recurring"] as const)
    expect(chainOf(3, received(newer, kind))).toEqual([newer, SAMPLED])
})

it("continues the trace of a message of format 1, which has no span of its own", () => {
  expect(chainOf(4, received(SAMPLED, "message"))).toEqual([SAMPLED, `${SAMPLED}\n\t\t7`])
})

it("adds nothing to a context that is not sampled", () => {
  const unsampled = WHOLE.replace("-01", "-00")
  expect(chainOf(4, called(unsampled))).toEqual([unsampled, unsampled])
})

it.each([
  ["a stable id", "\na=b\tforged\t1", "\na=b"],
  ["text that is not ASCII", "\na=😀\nb=😀", ""],
  ["baggage beyond 1,024 bytes", `\n\na=${"1".repeat(1022)},b=2`, `\n\na=${"1".repeat(1022)}`],
  ["a tracestate beyond 512 bytes", `\na=1,b=${"2".repeat(507)}`, "\na=1"],
])("does not store %s from a caller", (_, sent, stored) => {
  expect(inheritedTraceOf(SAMPLED + sent)).toBe(SAMPLED + stored)
})

it("keeps an event's trace a valid traceparent for earlier subscribers, and reads format 1", () => {
  expect(eventTraceOf(WHOLE)).toBe(`01${SAMPLED.slice(2)}-shop=blue\ttenant=acme`)
  expect([eventTraceOf(WHOLE), SAMPLED, ""].map(eventHeadersOf)).toEqual([
    { traceparent: SAMPLED, tracestate: "shop=blue", baggage: "tenant=acme" },
    { traceparent: SAMPLED },
    {},
  ])
})
