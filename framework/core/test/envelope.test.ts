import {
  type Batch,
  type BatchCommand,
  BatchWriter,
  ByteWriter,
  ClientId,
  decodeEnvelope,
  type Envelope,
  ACTOR_KEY_LENGTH_MAX,
  Malformed,
  TYPE_OR_METHOD_NAME_LENGTH_MAX,
  SessionId,
  sliceOf,
  CORE_ENTRIES,
  type UnknownEntry,
  unlessMalformed,
} from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { forged } from "./forgery.ts"
import { wellFormed } from "./text.ts"
import { runs } from "./runs.ts"

const name = fc
  .oneof(wellFormed, fc.constant("€".repeat(TYPE_OR_METHOD_NAME_LENGTH_MAX)))
  .filter((text) => text.length > 0 && text.length <= TYPE_OR_METHOD_NAME_LENGTH_MAX)
const command = fc.record({
  type: fc.oneof(fc.constantFrom("bank/Account", "Counter"), name),
  member: fc.oneof(fc.constantFrom("deposit", "add"), name),
  key: fc.oneof(wellFormed, fc.constant("€".repeat(ACTOR_KEY_LENGTH_MAX))).filter((key) => key.length > 0),
  args: fc.uint8Array({ maxLength: 40 }),
  trace: fc.option(fc.oneof(fc.constantFrom("00-aa-bb-01", "00-cc-dd-01"), wellFormed), { nil: undefined }),
})
const commands = fc.array(command, { minLength: 1, maxLength: 12 })
const header = fc
  .record({
    client: fc.stringMatching(/^[A-Za-z0-9_-]{1,64}$/).map(ClientId),
    session: fc.maxSafeNat().map(SessionId),
    number: fc.maxSafeNat().map((number) => Math.min(number, 2 ** 53 - 100)),
    unsettled: fc.oneof(fc.nat(5), fc.maxSafeNat()),
  })
  .map(({ client, session, number, unsettled }) => {
    return { client, session, number, settledBelow: Math.max(0, number - unsettled) }
  })

type CommandToSend = typeof command extends fc.Arbitrary<infer Value> ? Value : never

function fill(writer: BatchWriter, sent: ReadonlyArray<CommandToSend>): BatchWriter {
  for (const { type, member, key, args, trace } of sent) writer.add(type, member, key, sliceOf(args), trace)
  return writer
}

describe("a batch", () => {
  it("round-trips every command in order, with its method, key, arguments and trace", async () => {
    const writer = new BatchWriter()
    const law = fc.property(header, commands, (head, sent) => {
      const { methods, traces, commands: received, ...rest } = sealAndDecode(writer, head, sent)
      expect(rest).toEqual({ _tag: "Batch", ...head })
      const named = received.map(({ method, key, args, trace }) => ({
        type: methods[method]?.type,
        member: methods[method]?.member,
        key,
        args: Uint8Array.from(args),
        trace: traces[trace],
      }))
      expect(named).toEqual(sent)
    })
    await fc.assert(law, { numRuns: runs(500) })
  })

  it("stores each method once, and a trace once for consecutive commands", async () => {
    const law = fc.property(header, commands, (head, sent) => {
      const { methods, traces } = sealAndDecode(new BatchWriter(), head, sent)
      expect(methods).toHaveLength(new Set(sent.map((c) => JSON.stringify([c.type, c.member]))).size)
      const named = sent.map(({ trace }) => trace).filter((trace) => trace !== undefined)
      expect(traces).toEqual(named.filter((trace, i) => trace !== named[i - 1]))
    })
    await fc.assert(law, { numRuns: runs(300) })
  })

  it("never exceeds its writer's size estimate, for any header", async () => {
    const longest = { client: ClientId("c".repeat(64)), session: SessionId(2 ** 53 - 1) }
    const law = fc.property(commands, (sent) => {
      const writer = fill(new BatchWriter(), sent)
      const { sizeBytes, count } = writer
      expect(count).toBe(sent.length)
      const number = 2 ** 53 - 100
      expect(writer.seal({ ...longest, number, settledBelow: number }).length).toBeLessThanOrEqual(sizeBytes)
    })
    await fc.assert(law, { numRuns: runs(300) })
  })

  it("resets its writer when it is sealed", async () => {
    const law = fc.property(header, commands, commands, (head, first, second) => {
      const used = fill(new BatchWriter(), first)
      used.seal(head)
      expect([used.count, used.sizeBytes]).toEqual([0, new BatchWriter().sizeBytes])
      expect(fill(used, second).seal(head)).toEqual(fill(new BatchWriter(), second).seal(head))
    })
    await fc.assert(law, { numRuns: runs(100) })
  })
})

describe("a session opening", () => {
  it("round-trips", async () => {
    const law = fc.property(header, ({ client, number }) => {
      const opening = decodeEnvelope(CORE_ENTRIES.encode("Opening", { client, number }))
      expect(opening).toEqual({ _tag: "Opening", client, number })
    })
    await fc.assert(law)
  })
})

describe("a corrupted envelope", () => {
  const genuine = fc.oneof(
    fc.tuple(header, commands).map(([head, sent]) => fill(new BatchWriter(), sent).seal(head)),
    header.map((opening) => CORE_ENTRIES.encode("Opening", opening)),
  )

  it("is malformed or re-encodes to the same bytes", async () => {
    const counts = { understood: 0, malformed: 0 }
    const law = fc.property(forged(genuine), (bytes) => {
      const envelope = unlessMalformed(() => decodeEnvelope(bytes))
      counts[envelope === undefined ? "malformed" : "understood"]++
      if (envelope?._tag === "Unknown") return envelope.kind === bytes[1]
      return envelope === undefined || rewritten(envelope).equals(bytes)
    })
    await fc.assert(law, { numRuns: runs(4000) })
    expect(Math.min(counts.understood, counts.malformed)).toBeGreaterThan(runs(4000) / 10)
  })

  it("is malformed if it is truncated or has trailing bytes", async () => {
    const law = fc.property(genuine, (bytes) => {
      const others: Array<Uint8Array> = [Buffer.concat([bytes, Uint8Array.of(0)])]
      for (let end = 0; end < bytes.length; end++) others.push(bytes.subarray(0, end))
      return others.every((other) => unlessMalformed(() => decodeEnvelope(other)) === undefined)
    })
    await fc.assert(law, { numRuns: runs(25) })
  })

  const valid: PlainBatch = {
    _tag: "Batch",
    client: ClientId("c"),
    session: SessionId(1),
    number: 5,
    settledBelow: 5,
    traces: ["t"],
    methods: [{ type: "T", member: "m" }],
    commands: [{ method: 0, key: "k", args: Buffer.of(0), trace: 0 }],
  }
  const [first] = valid.commands
  const broken: ReadonlyArray<readonly [string, object]> = [
    ["settledBelow is above its own number", { settledBelow: 6 }],
    ["it has no commands", { commands: [] }],
    ["its numbers end beyond 2^53 − 1", { number: 2 ** 53 - 1 }],
    ["its client has no valid name", { client: "a.b" }],
    ["a key is empty", { commands: [{ ...first, key: "" }] }],
    ["a key is too long", { commands: [{ ...first, key: "k".repeat(ACTOR_KEY_LENGTH_MAX + 1) }] }],
    ["a command names an unknown method", { commands: [{ ...first, method: 1 }] }],
    ["a command names an unknown trace", { commands: [{ ...first, trace: 1 }] }],
  ]

  it.for(broken)("is malformed if %s", ([, change]) => {
    expect(plain(decodeEnvelope(rewritten(valid)))).toEqual(valid)
    expect(() => decodeEnvelope(rewritten({ ...valid, ...change }))).toThrow(Malformed)
  })

  it.for(["", "4c", "4c02", "4d00016300", "4c0100"])("is malformed: %s", (hex) => {
    expect(() => decodeEnvelope(Buffer.from(hex, "hex"))).toThrow(Malformed)
  })

  it("is malformed if a count exceeds the remaining bytes", () => {
    const lie = Buffer.from("ffffffffffffff0f", "hex")
    const start = Buffer.from("4c010163010000", "hex") // client "c", session 1, number 0, settled below 0
    for (const before of ["", "00", "0000"]) {
      const bytes = Buffer.concat([start, Buffer.from(before, "hex"), lie, Buffer.alloc(1024 * 1024)])
      expect(() => decodeEnvelope(bytes)).toThrow(/count is larger/)
    }
  })
})

function sealAndDecode(
  writer: BatchWriter,
  head: Parameters<BatchWriter["seal"]>[0],
  sent: ReadonlyArray<CommandToSend>,
): Batch {
  const envelope = decodeEnvelope(fill(writer, sent).seal(head))
  if (envelope._tag !== "Batch") throw new Error("a batch arrives as a batch")
  return envelope
}

/** A batch whose commands are plain objects with only their encoded fields. */
type PlainBatch = Omit<Batch, "commands"> & {
  readonly commands: ReadonlyArray<Pick<BatchCommand, "method" | "key" | "args" | "trace">>
}

function plain(envelope: Envelope): PlainBatch {
  if (envelope._tag !== "Batch") throw new Error(`an envelope is a ${envelope._tag}`)
  const received = envelope.commands.map(({ method, key, args, trace }) => ({ method, key, args, trace }))
  return { ...envelope, commands: received }
}

function rewritten(envelope: Exclude<Envelope, Batch | UnknownEntry> | PlainBatch): Buffer {
  const writer = new ByteWriter()
  writer.byte(0x4c)
  if (envelope._tag === "Attestation") {
    writer.byte(2)
    writer.string(envelope.replica)
    writer.varint(envelope.epoch)
    writer.varint(envelope.seq)
    for (const digest of [envelope.chain, envelope.state]) writer.ascii(digest)
    writer.byte(envelope.durable ? 1 : 0)
    return writer.take()
  }
  if (envelope._tag === "Reconfiguration") {
    writer.byte(3)
    writer.varint(envelope.roster.epoch)
    for (const names of [envelope.roster.voters, envelope.roster.standbys]) {
      writer.varint(names.length)
      for (const replica of names) writer.string(replica)
    }
    return writer.take()
  }
  if (envelope._tag === "Upgrade" || envelope._tag === "RateLimits") {
    writer.byte(4)
    writer.varint(envelope.schema.number)
    writer.varint(envelope.schema.versions.size)
    for (const [type, version] of envelope.schema.versions) {
      writer.string(type)
      writer.varint(version)
    }
    return writer.take()
  }
  if (envelope._tag === "AbandonBuild") {
    writer.byte(8)
    writer.varint(envelope.answered)
    return writer.take()
  }
  if (envelope._tag === "BuildAnnouncement") return rewrittenAnnouncement(writer, envelope)
  writer.byte(envelope._tag === "Opening" ? 0 : 1)
  writer.string(envelope.client)
  if (envelope._tag === "Batch") {
    writer.varint(envelope.session)
    writer.varint(envelope.number)
    writer.varint(envelope.settledBelow)
    writer.varint(envelope.traces.length)
    for (const trace of envelope.traces) writer.string(trace)
    writer.varint(envelope.methods.length)
    for (const { type, member } of envelope.methods) for (const text of [type, member]) writer.string(text)
    writer.varint(envelope.commands.length)
    for (const { method, key, trace, args } of envelope.commands) {
      writer.varint(method)
      writer.string(key)
      writer.varint(trace + 1)
      writer.bytes(args)
    }
  } else writer.varint(envelope.number)
  return writer.take()
}

function rewrittenAnnouncement(
  writer: ByteWriter,
  envelope: Envelope & { readonly _tag: "BuildAnnouncement" },
): Buffer {
  const { replica, isLeaving, isConfirmed, seen, build } = envelope
  writer.byte(7)
  writer.string(replica)
  for (const flag of [isLeaving, isConfirmed]) writer.byte(flag ? 1 : 0)
  writer.varint(seen)
  for (const digest of [build.digest, build.code]) writer.ascii(digest)
  writer.varint(build.classes.size)
  for (const [type, { version, fields }] of build.classes) {
    writer.string(type)
    writer.varint(version)
    writer.varint(fields.length)
    for (const field of fields) writer.string(field)
  }
  writer.varint(build.parts.size)
  for (const part of build.parts) for (const text of part) writer.string(text)
  return writer.take()
}
