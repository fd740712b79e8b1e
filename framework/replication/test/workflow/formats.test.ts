import { createHash } from "node:crypto"
import { encodeSettled } from "@lockstep/actor"
import { GroupName } from "@lockstep/core"
import { encodeMessagingEntry, type OutboxChange, decodeMessagingEntry } from "@lockstep/replication"
import { expect, it } from "vitest"
import { encode } from "@lockstep/core/codec"
import { type Message, messageCodec, replyOf } from "../../src/outbox/message.ts"
import { CHILD_NOTE, encodeEvent, eventsOf, type HistoryEvent } from "../../src/messaging/workflow/history.ts"
import { FlowWorld, outage } from "./flow-world.ts"
import { farNote, near } from "./flow.ts"

// Replicas attest these bytes, and later releases must read them. Never change a pinned value.

const hexOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex")
const outcome = encodeSettled({ value: 7 })

it("keeps the bytes of a history", () => {
  const kinds = ["call", "child", "sleep", "until", "effect"] as const
  const events: ReadonlyArray<HistoryEvent> = [
    ...kinds.map(
      (kind) => ({ _tag: "Begin", kind, target: "", digest: "", isUndo: false, dueMs: undefined }) as const,
    ),
    { _tag: "Begin", kind: "call", target: "t", digest: "d", isUndo: true, dueMs: 300 },
    { _tag: "Abort", step: 2 },
    { _tag: "End", step: 1, atMs: 300, outcome: Buffer.from(outcome) },
    { _tag: "Cancel", atMs: 301 },
  ]
  const history = events.map(encodeEvent).join("")
  expect(hexOf(Buffer.from(history, "latin1"))).toMatchInlineSnapshot(
    `"00000000000000010000000000020000000000030000000000040000000000000174016401ad0201020201ac020300040703ad02"`,
  )
  expect(eventsOf(history)).toEqual(events)
})

it("keeps the bytes of a request, a reply and a cancel message", () => {
  const step = { token: "t", step: 3 }
  const names = { senderType: "S", senderKey: "s", type: "T", key: "k", member: "m", trace: "p" }
  const request: Message = { kind: "request", step, ...names, args: Uint8Array.of(9), hops: 2, missed: 0 }
  const reply = replyOf({ group: GroupName("g"), type: "S", key: "s", ...step }, request, outcome)
  const messages: ReadonlyArray<Message> = [request, reply, { ...request, kind: "cancel" }]
  expect(messages.map((message) => hexOf(encode(messageCodec, message)))).toMatchInlineSnapshot(`
    [
      "03015301730154016b016d010901700200017403",
      "040154016b01530173016d0300040701700000017403",
      "05015301730154016b016d010901700200017403",
    ]
  `)
})

it("keeps the bytes of a voter's results, and of the operator's changes", () => {
  const kinds = ["claim", "final", "retry"] as const
  const reports = kinds.map((kind) => ({ token: "t", step: 3, attempt: 2, kind, outcome }))
  const changes: ReadonlyArray<OutboxChange> = [
    { _tag: "EnableWorkflows" },
    { _tag: "Terminate", token: "t" },
  ]
  expect([
    hexOf(encodeMessagingEntry({ _tag: "Results", reports })),
    ...changes.map((change) => hexOf(encodeMessagingEntry({ _tag: "Change", revision: 1, id: "i", change }))),
  ]).toMatchInlineSnapshot(`
    [
      "4c0a010403017403020003000407017403020103000407017403020203000407",
      "4c0a01030101690206",
      "4c0a010301016902070174",
    ]
  `)
})

it("keeps the bytes of an action on runs, of an exception's report, and of a note", () => {
  const change: OutboxChange = { _tag: "Runs", action: "restart", tokens: ["t"] }
  const reports = [{ token: "t", step: 3, attempt: 2, kind: "threw" as const, outcome }]
  expect([
    hexOf(encodeMessagingEntry({ _tag: "Change", revision: 1, id: "i", change })),
    hexOf(encodeMessagingEntry({ _tag: "Results", reports })),
    hexOf(Buffer.from(CHILD_NOTE, "latin1")),
  ]).toMatchInlineSnapshot(`
    [
      "4c0a0103010169020801010174",
      "4c0a010401017403020303000407",
      "020000100010010b045f7461670b054368696c64",
    ]
  `)
})

it("keeps the bytes of the rows of runs, and of the packets that carry their steps, under rules 3", () => {
  const child = function* (context: Parameters<typeof near>[0], self: { value: unknown }) {
    context.undo(context.sleep(1000))
    yield* context.race([context.until(() => self.value, "1 hour"), context.run("mail", outage)])
  }
  const world = new FlowWorld({
    *main(context) {
      yield* farNote(context, "far")
      return yield* near(context, "b").go("child", context.uuid())
    },
    child,
  })
  world.useRules(3)
  const packets = createHash("sha256")
  world.isLost = ({ bytes }) => packets.update(bytes) === undefined
  world.near.client.trace = `00-${"1".repeat(32)}-${"2".repeat(16)}-00`
  const rows: Array<string> = []
  const pin = (): number => rows.push(world.near.outbox.digest().slice(0, 16))
  // The first pin has the effect before its runner's claim.
  const carryOut = world.near.carryOut.bind(world.near)
  const claims: Array<Parameters<typeof carryOut>> = []
  world.near.carryOut = (node, output) =>
    output._tag === "Append" && decodeMessagingEntry(output.bytes)?._tag === "Results"
      ? void claims.push([node, output])
      : carryOut(node, output)
  const id = world.start()
  pin()
  world.near.carryOut = carryOut
  for (const claim of claims) carryOut(...claim)
  world.run()
  world.attempt("mail").end()
  pin()
  world.cancel(id)
  pin()
  world.advance(1000)
  pin()
  expect(world.status(id).state).toBe("cancelled")
  expect({
    id,
    effect: world.attempt("mail").id,
    rows,
    packets: packets.digest("hex").slice(0, 16),
  }).toMatchInlineSnapshot(`
    {
      "effect": "2571cfe9cc6ff1d36aab-2",
      "id": "run_7b1dd8c1f1ee41ef26fd_bmVhciBGbG93IGE",
      "packets": "d4f4b456ff9e6632",
      "rows": [
        "c746faff860cbc7e",
        "8e2355233c330beb",
        "779fa9b7366f10cd",
        "86e73142bad00b7c",
      ],
    }
  `)
})

it("keeps the bytes of a run under rules 4, which records its rules and the start of its effect", () => {
  const world = new FlowWorld({
    *main(context) {
      yield* context.run("mail", outage)
    },
  })
  world.useRules(4)
  expect(eventsOf(world.row(world.start()).history)).toMatchObject([
    { _tag: "Begin" },
    { _tag: "End", step: 0 },
  ])
  expect(world.near.outbox.digest().slice(0, 16)).toMatchInlineSnapshot(`"0bfe00f29ce9712a"`)
})
