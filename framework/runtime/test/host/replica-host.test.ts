import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { openConnection } from "@lockstep/nats"
import { digest, ReplicaId } from "@lockstep/core"
import type { AnyReplicaOptions, TermStarted, TermStatus } from "@lockstep/replication"
import { type Host, host, type HostEvent, Query, Replicated } from "lockstep"
import { handOver, HandOverUnfinished } from "lockstep/admin"
import { type Server, startServer } from "lockstep/develop"
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from "vitest"
import { Journal } from "../../src/storage/journal.ts"
import { CheckpointPersister } from "../../src/storage/checkpoint-persister.ts"
import { ProbationMarker } from "../../src/storage/probation-marker.ts"
import { rejection } from "../rejection.ts"
import { scripted, type ScriptedReplica } from "../scripted-mode.ts"

vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 })
const soon = { timeout: 60_000 }
const replicas = ["r0", "r1", "r2"]
const made = new Map<ReplicaId, Array<ScriptedReplica>>()

@Replicated({ name: "test/Once", version: 1, mode: scripted(made) })
class Once {
  @Query()
  read(): number {
    return 1
  }
}

const root = mkdtempSync(join(tmpdir(), "lockstep-once-"))
let server: Server
let group = "g0"
let events: Array<HostEvent> = []
let onEvent: (event: HostEvent) => void = () => undefined
beforeAll(async () => {
  server = await startServer()
})
beforeEach(() => {
  group = `g${Number(group.slice(1)) + 1}`
  events = []
  onEvent = () => undefined
  made.clear()
})
afterAll(async () => {
  await server.stop()
  rmSync(root, { recursive: true, force: true })
})

async function start(replica: string, dataDir?: string): Promise<Host> {
  return host({
    servers: server.url,
    group,
    actors: [Once],
    replica,
    create: { replicas },
    onEvent: (event) => {
      events.push(event)
      onEvent(event)
    },
    ...(dataDir !== undefined && { dataDir }),
  })
}

/** Returns the replica's newest protocol instance. */
function protocolOf(replica: string): ScriptedReplica {
  const protocol = made.get(ReplicaId(replica))?.at(-1)
  if (protocol === undefined) throw new Error(`${replica} has no protocol`)
  return protocol
}

/** Sends the replica a client message, which triggers its scripted outputs. */
async function prompt(replica: string): Promise<void> {
  await using connection = await openConnection({ servers: server.url, name: "prompter" })
  connection.publish(`ask.${group}.0.${replica}`, Buffer.from("go on"))
  await connection.flush()
}

function term(primary: string, given: Partial<TermStatus> = {}): TermStatus {
  return {
    term: 1,
    primary: ReplicaId(primary),
    inSync: replicas.map(ReplicaId),
    acknowledgements: 2,
    degraded: false,
    position: 0,
    lossWindow: 0,
    isPrimary: false,
    mayLeave: true,
    executing: 0,
    leased: true,
    committed: 0,
    lag: new Map(),
    truncated: 0,
    degradedCommands: 0,
    failovers: 0,
    margin: undefined,
    ...given,
  }
}

/** Returns the report of a new term whose primary is `replica`, as a backup sees it. */
function reportOf(replica: string): TermStarted {
  const { term: number, primary, inSync, acknowledgements, degraded, position, lossWindow } = term(replica)
  const report = { term: number, primary, inSync, acknowledgements, degraded, position, lossWindow }
  return { ...report, cause: "first", before: undefined, isPrimary: false }
}

const bytes = (text: string) => Buffer.from(text)

describe("the host of a mode with a primary", () => {
  it("ticks at the mode's interval, and passes the time with every input", async () => {
    await using _ = await start("r0")
    const { inputs, times } = protocolOf("r0")
    await expect.poll(() => inputs.filter(({ _tag }) => _tag === "Tick").length, soon).toBeGreaterThan(3)
    expect(times.every((time) => typeof time === "number")).toBe(true)
    expect(times).toEqual(times.toSorted((a, b) => (a ?? 0) - (b ?? 0)))
  })

  it("sends addressed messages to one peer, and broadcasts the others", async () => {
    await using stack = new AsyncDisposableStack()
    for (const replica of replicas) stack.use(await start(replica))
    protocolOf("r0").answer = ({ _tag }) =>
      _tag === "Message"
        ? [
            { _tag: "SendToPeer", to: ReplicaId("r1"), bytes: bytes("for r1") },
            { _tag: "SendToPeer", bytes: bytes("for all") },
          ]
        : []
    await prompt("r0")
    const heard = (replica: string) =>
      protocolOf(replica).told.map((input) =>
        input._tag === "Peer" ? `${input.from}: ${Buffer.from(input.bytes).toString()}` : input._tag,
      )
    await expect.poll(() => heard("r1"), soon).toEqual(["r0: for r1", "r0: for all"])
    await expect.poll(() => heard("r2"), soon).toEqual(["r0: for all"])
    expect(heard("r0")).toEqual(["Message"])
  })

  it.each(["on a disk", "without a disk"])("confirms journal writes %s", async (where) => {
    const dataDir = where === "on a disk" ? mkdtempSync(join(root, "data-")) : undefined
    const first = await start("r0", dataDir)
    const protocol = protocolOf("r0")
    protocol.answer = ({ _tag }) =>
      _tag === "Message"
        ? [
            { _tag: "Journal", write: 1, from: 1, records: [bytes("a"), bytes("b")] },
            { _tag: "Journal", write: 2, from: 2, records: [bytes("c")] },
          ]
        : []
    await prompt("r0")
    await expect.poll(() => protocol.told.at(-1), soon).toEqual({ _tag: "Journaled", write: 2 })
    await first.drain()
    await using _ = await start("r0", dataDir)
    expect(protocolOf("r0").journal).toEqual(dataDir === undefined ? [] : ["a", "c"])
    expect(protocolOf("r0").incarnation).not.toBe(protocol.incarnation)
    expect(protocolOf("r0").incarnation).not.toBe("")
  })

  it("rejoins as a new incarnation with an empty journal if the protocol requests it", async () => {
    const dataDir = mkdtempSync(join(root, "data-"))
    const first = await start("r0", dataDir)
    const protocol = protocolOf("r0")
    protocol.answer = ({ _tag }) => {
      if (_tag === "Message") return [{ _tag: "Journal", write: 1, from: 1, records: [bytes("a")] }]
      if (_tag !== "Journaled") return []
      const report = { reason: "state-diverged", detail: "it was wrong", applied: 0 } as const
      return [{ _tag: "Rejoin", report: { ...report, chain: protocol.status.chain } }]
    }
    await prompt("r0")
    await expect.poll(() => protocolOf("r0") === protocol, soon).toBe(false)
    expect(protocolOf("r0").journal).toEqual([])
    expect(protocolOf("r0").incarnation).not.toBe(protocol.incarnation)
    await first.drain()
    await using _ = await start("r0", dataDir)
    expect(protocolOf("r0").journal).toEqual([])
  })

  it("persists its probation before it discards state, so that a crash cannot leave an empty voter", async () => {
    await using _ = await start("r0", mkdtempSync(join(root, "data-")))
    const steps = [
      vi.spyOn(ProbationMarker.prototype, "begin"),
      vi.spyOn(Journal.prototype, "reset"),
      vi.spyOn(CheckpointPersister.prototype, "putAside"),
    ]
    onTestFinished(() => void vi.restoreAllMocks())
    const protocol = protocolOf("r0")
    const report = { reason: "state-diverged", detail: "it was wrong", applied: 0 } as const
    protocol.answer = ({ _tag }) =>
      _tag === "Message" ? [{ _tag: "Rejoin", report: { ...report, chain: protocol.status.chain } }] : []
    await prompt("r0")
    await expect.poll(() => protocolOf("r0") === protocol, soon).toBe(false)
    const order = steps.flatMap(({ mock }) => mock.invocationCallOrder)
    expect(order).toHaveLength(3)
    expect(order).toEqual(order.toSorted((a, b) => a - b))
  })

  it("restarts with an empty journal if a checkpoint to install is incomplete", async () => {
    await using _ = await start("r0", mkdtempSync(join(root, "data-")))
    const protocol = protocolOf("r0")
    const buckets = new Map([[0, digest("rows that nobody has kept")]])
    protocol.answer = ({ _tag }) => {
      if (_tag === "Message") return [{ _tag: "Journal", write: 1, from: 1, records: [bytes("a")] }]
      if (_tag !== "Journaled") return []
      return [{ _tag: "Install", checkpoint: { seq: 1, header: bytes("header"), buckets } }]
    }
    await prompt("r0")
    await expect.poll(() => protocolOf("r0") === protocol, soon).toBe(false)
    expect(protocolOf("r0").journal).toEqual([])
    expect(events.map(({ event }) => event)).not.toContain("installed")
  })

  it.each([
    ["a complete checkpoint", new Map(), { header: "fetched", takesOverAt: 7 }],
    ["its own if the other is incomplete", new Map([[0, digest("missing")]]), { header: "own" }],
  ])("takes over from another build only as told: it starts from %s", async (_name, buckets, expected) => {
    await using _ = await start("r0", mkdtempSync(join(root, "data-")))
    const protocol = protocolOf("r0")
    const changes = {
      seq: 5,
      header: bytes("own"),
      state: digest("own"),
      rows: new Map(),
      buckets: new Map(),
    }
    protocol.answer = ({ _tag }) => {
      if (_tag === "Message") return [{ _tag: "Persist", changes }]
      if (_tag !== "Persisted") return []
      return [{ _tag: "Install", checkpoint: { seq: 3, header: bytes("fetched"), buckets }, takesOverAt: 7 }]
    }
    await prompt("r0")
    await expect.poll(() => protocolOf("r0") === protocol, soon).toBe(false)
    const { restore, takesOverAt } = protocolOf("r0").options as AnyReplicaOptions
    expect({ header: restore && Buffer.from(restore.header).toString(), takesOverAt }).toEqual(expected)
  })

  it("performs all outputs of one input before the next input, even a re-entrant one", async () => {
    await using r0 = await start("r0")
    await using _ = await start("r1")
    const report = reportOf("r0")
    onEvent = ({ event }) => event === "reign" && r0.handOver({ to: "r1" })
    const say = (text: string) => ({ _tag: "SendToPeer", bytes: bytes(text) }) as const
    protocolOf("r0").answer = ({ _tag }) => {
      if (_tag === "HandOver") return [say("then that")]
      return _tag === "Message"
        ? [{ _tag: "Report", event: { event: "term", ...report } }, say("first this")]
        : []
    }
    await prompt("r0")
    const heard = () =>
      protocolOf("r1").told.flatMap((input) =>
        input._tag === "Peer" ? [Buffer.from(input.bytes).toString()] : [],
      )
    await expect.poll(heard, soon).toEqual(["first this", "then that"])
  })

  it("emits an event for a new primary", async () => {
    await using _ = await start("r0")
    const report = reportOf("r1")
    protocolOf("r0").answer = ({ _tag }) =>
      _tag === "Message" ? [{ _tag: "Report", event: { event: "term", ...report } }] : []
    await prompt("r0")
    // On a busy machine the replica may attach to the log after the prompt, so filter the events.
    const terms = () => events.filter(({ event }) => event === "reign")
    await expect.poll(terms, soon).toEqual([{ event: "reign", partition: 0, ...report }])
  })
})

describe("a draining replica", () => {
  it("repeats `Leave` until the protocol allows it to leave", async () => {
    const leaving = await start("r0")
    const protocol = protocolOf("r0")
    protocol.term = term("r1", { mayLeave: false })
    let said = 0
    protocol.answer = ({ _tag }) => {
      if (_tag === "Leave" && ++said === 3) protocol.term = term("r1")
      return []
    }
    await leaving.drain()
    expect(said).toBe(3)
  })

  it("stops at once if it may leave, and otherwise after a timeout", async () => {
    const free = await start("r0")
    const first = protocolOf("r0")
    first.term = term("r0", { isPrimary: true })
    await free.drain()
    expect(first.told.filter(({ _tag }) => _tag === "Leave")).toEqual([])
    const again = await start("r0")
    const second = protocolOf("r0")
    second.term = term("r1", { mayLeave: false })
    await again.drain()
    expect(second.told.filter(({ _tag }) => _tag === "Leave")).not.toEqual([])
  })
})

describe("a hand-over", () => {
  /** Starts three replicas that either obey or ignore hand-over requests. */
  async function three(does: "obey" | "nothing"): Promise<AsyncDisposableStack> {
    const stack = new AsyncDisposableStack()
    for (const replica of replicas) stack.use(await start(replica))
    for (const replica of replicas) {
      const protocol = protocolOf(replica)
      protocol.term = term("r0", { leased: replica === "r0" })
      protocol.answer = (input) => {
        const isPrimary = protocol.term?.primary === replica
        const to = input._tag === "HandOver" ? input.to : undefined
        if (to !== undefined && does === "obey" && isPrimary)
          for (const other of replicas) protocolOf(other).term = term(to, { term: 2, leased: other === to })
        return []
      }
    }
    return stack
  }

  it("resolves when the target reports itself as primary, and sends nothing if it already is", async () => {
    await using _ = await three("obey")
    expect(await handOver({ servers: server.url, group, to: "r1" })).toEqual(new Map([[0, 2]]))
    const asked = () => replicas.map((replica) => protocolOf(replica).told.length)
    const before = asked()
    expect(before[0]).toBeGreaterThan(0)
    expect(await handOver({ servers: server.url, group, to: "r1", partition: 0 })).toEqual(new Map([[0, 2]]))
    expect(asked()).toEqual(before)
  })

  it("that times out reports the primary and the replicas in sync", async () => {
    await using _ = await three("nothing")
    const error = await rejection(handOver({ servers: server.url, group, to: "r2", deadlineMs: 600 }))
    expect(error).toBeInstanceOf(HandOverUnfinished)
    expect(error).toMatchObject({ partition: 0, primary: "r0" })
    expect(error.message).toMatch(
      /^Hand-over of the primary role for partition 0 to r2 was not confirmed in time: the primary in term 1 is r0 \(in sync: r0, r1, r2\)\. .*then retry/,
    )
    // The request is resent, because it may be lost.
    const wishes = protocolOf("r0").told.filter(({ _tag }) => _tag === "HandOver")
    expect(wishes.length).toBeGreaterThan(1)
  })

  it("reports that no replica replied if none is running", async () => {
    const only = await start("r0")
    await only.drain()
    const error = await rejection(handOver({ servers: server.url, group, to: "r0", deadlineMs: 300 }))
    expect(error.message).toMatch(/no replica in primaryBackup mode replied/)
  })

  it("is rejected for a non-voter or an unknown partition", async () => {
    await using _ = await start("r0")
    const options = { servers: server.url, group }
    await expect(handOver({ ...options, to: "r9" })).rejects.toThrow(
      /r9 .* is not a voter .* Choose one of r0, r1, r2/,
    )
    await expect(handOver({ ...options, to: "r0", partition: 1 })).rejects.toThrow(
      /no partition 1\. Use a partition from 0 to 0/,
    )
  })

  it("can be requested through the host", async () => {
    await using r0 = await start("r0")
    r0.handOver({ to: "r1", partition: 1 })
    r0.handOver({ to: "r2" })
    expect(protocolOf("r0").told).toEqual([{ _tag: "HandOver", to: "r2" }])
  })
})
