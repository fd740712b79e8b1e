import { GroupName } from "@lockstep/core"
import { openConnection } from "@lockstep/nats"
import { changeOutbox, planSplit } from "@lockstep/operator"
import type { ReplicationMode } from "@lockstep/replication"
import { ask, STATUS } from "@lockstep/runtime"
import {
  type ActorContext,
  Command,
  connect,
  erasureCoded,
  primaryBackup,
  Replicated,
  stateMachine,
} from "lockstep"
import { type SplitRisks } from "lockstep/admin"
import { develop } from "lockstep/develop"
import { expect, it, onTestFinished } from "vitest"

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
  return { hosts, connection, feed, verdictOn }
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

it("a group with paused channels or a stopped replica is refused", async () => {
  const { hosts, connection, verdictOn } = await start()
  await changeOutbox(connection, { group, change: { _tag: "Pause", isPaused: true } })
  expect(await verdictOn(2)).toMatch(/^unfit: .*the channels of group main are paused/)

  await hosts[2]?.drain()
  expect(await verdictOn(2)).toMatch(/^unready: .*replica r2 does not respond/)
})

it("a replica that has missed the latest switch of builds is refused, although it executes", async () => {
  const { hosts, connection, verdictOn } = await start()
  const report = (
    await ask(STATUS, { connection, group }, undefined, { replicas: ["r2"], timeoutMs: 30_000 })
  ).get("r2")!
  await hosts[2]?.drain()
  let behind = 0
  connection.subscribe("status.main", (_, id) => {
    const partitions = report.partitions.map((one) => ({
      ...one,
      build: { ...one.build, since: one.build!.since - behind },
    }))
    const answer = { ...report, partitions, survey: Buffer.from(id).toString() }
    connection.publish("status.main.r2", Buffer.from(JSON.stringify(answer)))
  })
  expect(await verdictOn(2)).toBe("accepted")
  behind = 1
  expect(await verdictOn(2)).toMatch(/^unready: .*replica r2 does not run the active build/)
})

it("a group with erasure-coded checkpoints is refused", async () => {
  const checkpoints = erasureCoded({ data: 2, parity: 1 })
  const { verdictOn } = await start(stateMachine({ ...BYZANTINE, checkpoints }))
  expect(await verdictOn(2)).toMatch(/^unfit: .*erasure-coded checkpoints.*lockstep export/)
})
