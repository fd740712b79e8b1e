import type { ReplicationMode } from "@lockstep/replication"
import { context, SpanKind } from "@opentelemetry/api"
import { Command, crdt, leaderless, multiMaster, primaryBackup, Replicated, stateMachine } from "lockstep"
import { describe, expect, it } from "vitest"
import { walletIn } from "../conformance/wallet.ts"
import { HostGroup } from "../groups/hosts.ts"
import { incoming, inMemory, isBelow, outgoing } from "../telemetry/in-memory.ts"

const { named, spans } = inMemory()
const voted = stateMachine({ faults: 1, faultModel: "byzantine" })
const once = primaryBackup({ replication: "synchronous" })

async function setUp(mode: ReplicationMode) {
  const stack = new AsyncDisposableStack()
  const actor = walletIn(mode)
  const group = stack.use(await HostGroup.start([actor]))
  const client = stack.use(await group.connect())
  return { group, wallet: client.actor(actor, "w"), [Symbol.asyncDispose]: () => stack.disposeAsync() }
}

describe("a traced state machine call", () => {
  it("produces one trace: call, send, vote, and process and apply on each replica", async () => {
    await using run = await setUp(voted)
    await run.wallet.deposit(5n)
    await expect.poll(() => named("apply conformance/Wallet/deposit"), { timeout: 60_000 }).toHaveLength(3)
    await expect.poll(() => named("vote conformance/Wallet/deposit"), { timeout: 60_000 }).toHaveLength(1)
    const [call, ...others] = named("conformance/Wallet/deposit")
    expect(others).toEqual([])
    expect(call).toMatchObject({
      kind: SpanKind.CLIENT,
      attributes: {
        "rpc.system.name": "lockstep",
        "rpc.method": "conformance/Wallet/deposit",
        "lockstep.group": "main",
        "lockstep.mode": "state-machine",
        "lockstep.partition": 0,
        "lockstep.quorum.required": 2,
        "lockstep.replicas": 3,
        "lockstep.log.seq": expect.any(Number) as number,
        "lockstep.votes.dissent": 0,
      },
    })
    const [send] = named("send cmd.main.0")
    const [vote] = named("vote conformance/Wallet/deposit")
    expect(send?.kind).toBe(SpanKind.PRODUCER)
    expect([send, vote].map((span) => span !== undefined && isBelow(span, call))).toEqual([true, true])
    const processed = named("process cmd.main.0")
    expect(processed.map((span) => isBelow(span, send))).toEqual([true, true, true])
    expect(new Set(processed.map(({ attributes }) => attributes["lockstep.replica"]))).toEqual(
      new Set(["r0", "r1", "r2"]),
    )
    expect(new Set(processed.map(({ attributes }) => attributes["lockstep.output.digest"])).size).toBe(1)
    expect(processed.map(({ kind }) => kind)).toEqual([
      SpanKind.CONSUMER,
      SpanKind.CONSUMER,
      SpanKind.CONSUMER,
    ])
    expect(
      new Map(vote?.links.map(({ context: linked, attributes = {} }) => [linked.spanId, attributes])),
    ).toEqual(
      new Map(
        processed.map((span) => [
          span.spanContext().spanId,
          {
            "lockstep.replica": span.attributes["lockstep.replica"],
            "lockstep.vote": expect.stringMatching(/^(match|late)$/),
          },
        ]),
      ),
    )
    expect(vote?.links.map(({ attributes = {} }) => attributes["lockstep.vote"])).toEqual([
      "match",
      "match",
      "late",
    ])
    const applied = named("apply conformance/Wallet/deposit")
    expect(applied.map((span) => processed.filter((parent) => isBelow(span, parent)).length)).toEqual([
      1, 1, 1,
    ])
    expect(spans()).toHaveLength(9)
  })
})

describe.each([
  ["state machine", voted, "cmd.main.0"],
  ["primary-backup", once, "ask.main.0"],
])("a %s call", (_, mode, destination) => {
  it.each([
    ["omits the actor key by default", {}, false],
    ["omits the actor key if traceKeys is false", { traceKeys: false }, false],
    ["records the actor key if traceKeys is true", { traceKeys: true }, true],
  ])("%s", async (_name, options, isNamed) => {
    const actor = walletIn(mode)
    await using group = await HostGroup.start([actor], { hosting: options })
    await using client = await group.connect(options)
    await client.actor(actor, "ada@example.org").deposit(5n)
    const told = ["conformance/Wallet/deposit", `process ${destination}`].flatMap(named)
    expect(told.length).toBeGreaterThan(1)
    const key = isNamed ? "ada@example.org" : undefined
    expect(new Set(told.map(({ attributes }) => attributes["lockstep.actor.key"]))).toEqual(new Set([key]))
    expect(JSON.stringify(spans().map(({ attributes }) => attributes)).includes("ada@")).toBe(isNamed)
  })

  it("sets the messaging operation attributes to the first word of the span name", async () => {
    await using run = await setUp(mode)
    await run.wallet.deposit(5n)
    for (const operation of ["send", "process"]) {
      const [span] = named(`${operation} ${destination}`)
      expect(span?.attributes).toMatchObject({
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
      })
    }
  })
})

it.each([once, multiMaster({ conflicts: crdt() }), leaderless({ n: 3, r: 2, w: 2, conflicts: crdt() })])(
  "a $kind command passes its caller's context on, sampled or not",
  async (mode) => {
    @Replicated({ name: "Mail", version: 1, mode })
    class Mail {
      @Command()
      send(): string {
        return outgoing()
      }
    }
    await using group = await HostGroup.start([Mail])
    await using client = await group.connect({ baggage: ["tenant"] })
    const send = () => client.actor(Mail, "a").send()
    expect(await context.with(incoming(0), send)).toBe("aaaa 0 shop=blue tenant=acme")
    expect(spans().filter((span) => span.spanContext().traceId.startsWith("aaaaaaaa"))).toEqual([])
    expect(await context.with(incoming(1), send)).toBe("aaaa 1 shop=blue tenant=acme")
  },
)

describe("a traced primary-backup call", () => {
  it("produces one trace: call, send, and process and apply on the primary", async () => {
    await using run = await setUp(once)
    await run.wallet.deposit(5n)
    const [call] = named("conformance/Wallet/deposit")
    const [send] = named("send ask.main.0")
    const [processed] = named("process ask.main.0")
    const [applied] = named("apply conformance/Wallet/deposit")
    expect(call?.attributes).toMatchObject({ "lockstep.mode": "primary-backup", "lockstep.log.seq": 2 })
    expect(send !== undefined && isBelow(send, call)).toBe(true)
    expect(processed !== undefined && isBelow(processed, send)).toBe(true)
    expect(applied !== undefined && isBelow(applied, processed)).toBe(true)
    // replication-tracing.long.test.ts covers the replicate spans, which exist only for backups in sync.
    expect(spans().filter(({ name }) => name !== "replicate")).toHaveLength(4)
  })
})
