import { Readable } from "node:stream"
import { setTimeout as sleep } from "node:timers/promises"
import { encode, GroupName } from "@lockstep/core"
import { describeGroup, openConnection } from "@lockstep/nats"
import type { ReplicationMode } from "@lockstep/replication"
import { OperatorClient } from "@lockstep/runtime"
import {
  type ActorContext,
  Command,
  connect,
  type EventSubscription,
  host,
  primaryBackup,
  Query,
  type ReceivedEvent,
  Replicated,
  stateMachine,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { createGroup, splitGroup } from "lockstep/admin"
import { develop } from "lockstep/develop"
import { connectDynamic, type KeyPage } from "lockstep/dynamic"
import { createGateway } from "lockstep/gateway"
import { expect, it } from "vitest"
import { REPLICAS, startClosed } from "../../framework/cli/test/closed.ts"
import { caughtUp } from "../groups/hosts.ts"

const voted = stateMachine({ faults: 1, faultModel: "byzantine" })
const KEYS = Array.from({ length: 16 }, (_, i) => `k${i}`).toSorted()

function meterIn(mode: ReplicationMode) {
  @Replicated({ name: "Meter", version: 1, messaging: true, mode })
  class Meter {
    count = 0

    @Command()
    add(context: ActorContext<number>): void {
      context.emit(++this.count)
    }

    @Query()
    read(): number {
      return this.count
    }
  }
  return Meter
}

/** Reads a subscription in the background. The result returns each key's events so far. */
function collect(...subscriptions: ReadonlyArray<EventSubscription>): () => ReadonlyArray<string> {
  const received: Array<ReceivedEvent> = []
  for (const one of subscriptions) void Readable.from(one).forEach((event) => void received.push(event))
  return () => KEYS.map((key) => received.flatMap((one) => (one.key === key ? one.event : [])).join())
}

it.for([
  ["stateMachine", voted],
  ["primaryBackup", primaryBackup({ replication: "synchronous" })],
] as const)("the readers of a signed %s group follow two splits", async ([, mode]) => {
  const Meter = meterIn(mode)
  await using stack = new AsyncDisposableStack()
  const { as, project } = stack.use(await startClosed({ partitions: 4 }))
  const log = { copies: 1, maxBytes: 2 ** 26, maxEntryBytes: 2 ** 20 } as const
  await createGroup({ ...as("operator"), replicas: REPLICAS, log, environment: "development", signed: true })
  const hosts = await Promise.all(
    REPLICAS.map((replica) =>
      host({ ...as(`replica-${replica}`), replica, actors: [Meter], dataDir: project.path(replica) }),
    ),
  )
  stack.defer(async () => void (await Promise.all(hosts.map((one) => one.drain({ deadlineMs: 100 })))))
  await caughtUp(hosts)
  const [client, idle] = [
    stack.use(await connect(as("caller-shop"))),
    stack.use(await connect(as("caller-shop"))),
  ]
  const [dynamic, idleDynamic] = [
    stack.use(await connectDynamic(as("caller-shop"))),
    stack.use(await connectDynamic(as("caller-shop"))),
  ]
  const connection = stack.use(await openConnection(as("operator")))
  const group = await describeGroup(connection, GroupName("main"))
  const operator = stack.use(new OperatorClient(connection, group, await dynamic.classOf("Meter"), 10_000))
  await operator.start()
  const addToAll = () => Promise.all(KEYS.map((key) => client.actor(Meter, key).add()))

  await addToAll()
  const [whole, keyed] = [await dynamic.events("Meter"), KEYS.map((key) => client.events(Meter, { key }))]
  const [cursor, ...keyCursors] = await Promise.all([whole, ...keyed].map(({ started }) => started))
  const running = [collect(whole), collect(...keyed)]
  const listing = client.keys(Meter)[Symbol.asyncIterator]()
  const firstKey = await listing.next()
  const pages = [await dynamic.keys("Meter", { limit: 3 })]
  // Callers may have stored the cursors of Lockstep 0.1.0, and those of 0.2.0 and 0.3.0.
  const position = Buffer.from(pages[0]?.cursor ?? "", "base64url").toString()
  const start = `0:${JSON.parse(position)[0][3]}`
  const [cursorOfFirstRelease, prefixed] = [start, `${start}\0${position}`].map((text) =>
    Buffer.from(text).toString("base64url"),
  )
  for (const stored of [cursorOfFirstRelease, prefixed]) {
    const resumedPages = [await dynamic.keys("Meter", { cursor: stored })]
    while (resumedPages.at(-1)?.cursor !== undefined)
      // a slow page ends early
      resumedPages.push(await dynamic.keys("Meter", { cursor: resumedPages.at(-1)?.cursor }))
    expect([...pages, ...resumedPages].flatMap(({ keys }) => keys).toSorted()).toEqual(KEYS)
  }
  for (const partitions of [2, 4]) {
    await Promise.all([splitGroup({ ...as("operator"), partitions, deadlineMs: 60_000 }), addToAll()])
    await addToAll()
    pages.push(await dynamic.keys("Meter", { limit: 2, cursor: pages.at(-1)?.cursor }))
  }

  const resumed = [
    collect(idle.events(Meter, { after: cursor })),
    collect(...KEYS.map((key, i) => idle.events(Meter, { key, after: keyCursors[i] }))),
  ]
  for (const read of [...running, ...resumed]) await expect.poll(read).toEqual(KEYS.map(() => "2,3,4,5"))
  await using late = await connect(as("caller-office"))
  await expect.poll(collect(late.events(Meter, { after: "oldest" }))).toEqual(KEYS.map(() => "1,2,3,4,5"))

  const rest = await Readable.from({ [Symbol.asyncIterator]: () => listing }).toArray()
  expect([firstKey.value, ...rest].map(String).toSorted()).toEqual(KEYS)
  do pages.push(await idleDynamic.keys("Meter", { cursor: pages.at(-1)?.cursor }))
  while (pages.at(-1)?.cursor !== undefined) // a slow page ends early
  expect(pages.flatMap(({ keys }) => keys).toSorted()).toEqual(KEYS)
  await expect(dynamic.keys("Meter", { cursor: cursorOfFirstRelease })).rejects.toThrow(
    "the cursor is not from",
  )

  expect((await idleDynamic.describe({ refresh: true })).groups).toMatchObject([{ partitions: 4 }])
  for (const key of KEYS) {
    const partition = await late.partitionOf(Meter, key)
    expect(await idleDynamic.partitionOf("Meter", key)).toBe(partition)
    expect(
      await idle.actor(Meter, key, { reads: mode === voted ? "eventual" : { maxStalenessMs: 1 } }).read(),
    ).toBe(5)
    expect(await idle.partitionOf(Meter, key)).toBe(partition)
    expect(await operator.send(key, encode(["read"]))).toMatchObject({ version: 1 })
  }
})

@Replicated({ name: "Gate", version: 1, messaging: true, onError: "rollback", mode: voted })
class Gate {
  isOpen = false

  @Command()
  open(): void {
    this.isOpen = true
  }

  @Command()
  close(): void {
    this.isOpen = false
  }

  @Workflow()
  *pass(context: WorkflowContext): Steps<string> {
    yield* context.until(() => this.isOpen)
    return context.key
  }
}

it("a gateway's listing and the waits for runs follow a split, and the waits need no queries", async () => {
  await using group = await develop([Gate], { storage: "disk" })
  const { servers } = group
  await using client = await connect({ servers })
  await using idle = await connect({ servers })
  const runs = await Promise.all(KEYS.map((key) => client.actor(Gate, key).pass()))
  const waiting = runs.map((run) => run.result())
  await using gateway = createGateway({ connect: { servers }, callers: "open" })
  const list = async (query: string) =>
    (await (await gateway.fetch(new Request(`http://localhost/actors/Gate?${query}`))).json()) as KeyPage // the route's body
  await Promise.all(KEYS.map((key) => client.actor(Gate, key).close()))
  const pages = [await list("limit=5")]
  await splitGroup({ servers, partitions: 2 })
  do pages.push(await list(`cursor=${pages.at(-1)?.cursor}`))
  while (pages.at(-1)?.cursor !== undefined) // a slow page ends early
  expect(pages.flatMap(({ keys }) => keys).toSorted()).toEqual(KEYS)
  const later = runs.map(({ id }) => idle.run(id).result())
  await expect
    .poll(
      async () => {
        const before = client.counts.commands + idle.counts.commands
        await sleep(300)
        return client.counts.commands + idle.counts.commands - before
      },
      { timeout: 5000 },
    )
    .toBe(0)
  await Promise.all(KEYS.map((key) => client.actor(Gate, key).open()))
  expect(await Promise.all([...waiting, ...later])).toEqual([...KEYS, ...KEYS])
})
