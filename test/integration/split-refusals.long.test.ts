import { ClientId, CORE_ENTRIES, GroupName, Partition } from "@lockstep/core"
import { append, openConnection } from "@lockstep/nats"
import { changeOutbox, planSplit } from "@lockstep/operator"
import { encodeEventPoll, type ReplicationMode } from "@lockstep/replication"
import { ask, STATUS } from "@lockstep/runtime"
import {
  type ActorContext,
  Command,
  connect,
  erasureCoded,
  primaryBackup,
  Replicated,
  splitGroup,
  type SplitRisks,
  stateMachine,
} from "lockstep"
import { develop } from "lockstep/develop"
import { expect, it, onTestFinished } from "vitest"
import { serve } from "../../framework/runtime/src/control/serve.ts"

const BYZANTINE = { faults: 1, faultModel: "byzantine" } as const
const group = GroupName("main")

async function start(mode: ReplicationMode = stateMachine(BYZANTINE)) {
  @Replicated({ name: "Feed", version: 1, messaging: true, mode })
  class Feed {
    @Command()
    post(bytes: number, context: ActorContext<string>): void {
      context.emit("x".repeat(bytes))
    }
  }
  const stack = new AsyncDisposableStack()
  onTestFinished(() => stack.disposeAsync())
  const { servers, hosts } = stack.use(await develop([Feed], { storage: "disk" }))
  const client = stack.use(await connect({ servers }))
  const connection = stack.use(await openConnection({ servers, name: "test" }))
  const feed = client.actor(Feed, "news")
  await feed.post(1)
  /** Returns the reason and the message of a refusal, or "accepted". */
  const verdictOn = (partitions: number, risks: SplitRisks = {}) =>
    planSplit(connection, group, { partitions, ...risks }).then(
      () => "accepted",
      ({ reason, message }) => `${reason}: ${message}`,
    )
  return { servers, hosts, client, connection, feed, verdictOn }
}

it.for([
  ["stateMachine", stateMachine(BYZANTINE)],
  ["primaryBackup", primaryBackup({ replication: "synchronous" })],
] as const)("the pause of a %s group counts each new partition's copy of the events", async ([, mode]) => {
  const { connection, feed, verdictOn } = await start(mode)
  expect(await verdictOn(32)).toBe("accepted")

  for (let i = 0; i < 40; i++) await feed.post(50_000)
  expect(await verdictOn(32)).toMatch(/^pause: .*would wait about 6 s.*`eventBytes`.*`acceptPause`/)
  expect(await verdictOn(32, { acceptPause: true })).toBe("accepted")
  expect(await verdictOn(4)).toBe("accepted")

  await changeOutbox(connection, {
    group,
    change: ({ settings }) => ({ _tag: "Limits", limits: { ...settings.limits, eventBytes: 2 ** 19 } }),
  })
  await expect.poll(() => verdictOn(32)).toBe("accepted")
})

it("callers and subscribers of an earlier release are named, and can be accepted", async () => {
  const { servers, hosts, client, connection, verdictOn } = await start()
  expect(await verdictOn(2)).toBe("accepted")

  // These ids lack the mark of a client that reads `Moved`.
  const [caller, subscriber] = [ClientId("till--rq0123_0"), ClientId("report--rq4567")]
  const opening = CORE_ENTRIES.encode("Opening", { client: caller, number: 1 })
  await append(connection, { group, partition: Partition(0), writer: { client: caller } }, opening)
  const poll = {
    client: subscriber,
    subscription: 1,
    type: "Feed",
    logId: client.group.logIds[0] ?? "",
    number: 0,
  }
  for (const { replica } of hosts)
    connection.publish(`ask.main.events-0.${replica}`, encodeEventPoll({ _tag: "Locate", ...poll }))

  await expect.poll(() => verdictOn(2)).toMatch(/^old-callers: .*split: report, till\..*`acceptOldCallers`/)
  expect(await splitGroup({ servers, partitions: 2, acceptOldCallers: true })).toMatchObject({
    partitions: 2,
  })
})

it("a group with paused channels or a stopped replica is refused", async () => {
  const { hosts, connection, verdictOn } = await start()
  await changeOutbox(connection, { group, change: { _tag: "Pause", isPaused: true } })
  expect(await verdictOn(2)).toMatch(/^unfit: .*the channels of group main are paused/)

  await hosts[2]?.drain()
  expect(await verdictOn(2)).toMatch(/^unready: .*replica r2 does not respond/)
})

it("a group with a replica of an earlier release is refused", async () => {
  const { hosts, connection, verdictOn } = await start()
  const reports = await ask(STATUS, { connection, group }, undefined, { replicas: ["r2"], timeoutMs: 5000 })
  const earlier = reports.get("r2")
  Reflect.deleteProperty(earlier ?? {}, "splits")
  await hosts[2]?.drain()
  onTestFinished(serve(STATUS, { connection, group, replica: "r2" }, () => earlier))

  expect(await verdictOn(2)).toMatch(/^unfit: .*replica r2 runs an earlier version.*upgrade it/)
})

it("a group with erasure-coded checkpoints is refused", async () => {
  const checkpoints = erasureCoded({ data: 2, parity: 1 })
  const { verdictOn } = await start(stateMachine({ ...BYZANTINE, checkpoints }))
  expect(await verdictOn(2)).toMatch(/^unfit: .*erasure-coded checkpoints.*lockstep export/)
})
