import {
  type ActorContext,
  Command,
  type Client,
  primaryBackup,
  Query,
  Replicated,
  stateMachine,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { placeGroup } from "lockstep/admin"
import { connectDynamic } from "lockstep/dynamic"
import { it } from "vitest"
import { HostGroup } from "../groups/hosts.ts"

class Tally {
  count = 0

  @Command()
  add(context: ActorContext<number>): number {
    context.emit(++this.count)
    return this.count
  }

  @Query()
  read(): number {
    return this.count
  }
}

const [voted, led] = [
  stateMachine({ faults: 1, faultModel: "byzantine" }),
  primaryBackup({ replication: "synchronous" }),
]

@Replicated({ name: "Tally", version: 1, messaging: true, onError: "rollback", mode: voted })
class Voted extends Tally {
  @Workflow()
  *reach(count: number, context: WorkflowContext): Steps<number> {
    yield* context.until(() => this.count >= count)
    return count
  }
}

@Replicated({ name: "Tally", version: 1, messaging: true, mode: led })
class Led extends Tally {}

it.concurrent.for([
  [Voted, voted, "eventual"],
  [Led, led, { maxStalenessMs: 0 }],
] as const)(
  "callers, subscribers and waits for runs outlast the replacement of every voter (%#)",
  { timeout: 120_000 },
  async ([actorClass, mode, reads], { expect }) => {
    await using group = await HostGroup.start([actorClass])
    await using stack = new AsyncDisposableStack()
    const open = async (): Promise<Client> => stack.use(await group.connect())
    const [writer, reader, unused, listener] = await Promise.all([open(), open(), open(), open()])
    const dynamic = stack.use(await connectDynamic({ servers: group.server.url }))
    const subscriptions = [{}, { key: "a" }].map((only) =>
      listener.events<Tally>(actorClass, { ...only, after: "oldest" })[Symbol.asyncIterator](),
    )
    const nextEvents = (): Promise<unknown> =>
      Promise.all(subscriptions.map(async (one) => (await one.next()).value?.event))
    const [writing, reading] = [
      writer.actor<Tally>(actorClass, "a"),
      reader.actor<Tally>(actorClass, "a", { reads }),
    ]
    await writing.add()
    await Promise.all([nextEvents(), reading.read(), dynamic.call("Tally", "a", "read")])
    const result = mode === voted ? (await listener.actor(Voted, "a").reach(2)).result() : 2
    const events = nextEvents()

    const replicas = ["r3", "r4", "r5"]
    await group.startAll(replicas)
    await placeGroup({ servers: group.server.url, mode, voters: 3, replicas })
    await Promise.all(["r0", "r1", "r2"].map((name) => group.stop(name)))
    expect(await writing.add()).toBe(2)
    expect(await Promise.all([events, result])).toEqual([[2, 2], 2])
    expect(await reading.read()).toBe(2)
    expect((await unused.keys(actorClass)[Symbol.asyncIterator]().next()).value).toBe("a")
    expect(await dynamic.call("Tally", "a", "add")).toMatchObject({ result: 3 })
    await expect
      .poll(() => [dynamic.isConnected, dynamic.api.groups[0]?.replicas.toSorted()])
      .toEqual([true, replicas])
  },
)
