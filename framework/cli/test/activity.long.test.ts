import { setTimeout as sleep } from "node:timers/promises"
import { openConnection } from "@lockstep/nats"
import { observeActivity } from "@lockstep/operator/readers"
import { ACTIVITY, ask } from "@lockstep/runtime"
import {
  type ActorContext,
  ActorError,
  Command,
  connect,
  host,
  type HostEvent,
  lastWriteWins,
  leaderless,
  multiMaster,
  primaryBackup,
  Query,
  Replicated,
  stateMachine,
} from "lockstep"
import { createGroup } from "lockstep/admin"
import { describe, expect, it } from "vitest"
import { REPLICAS, startClosed } from "./closed.ts"

const MODES = {
  main: stateMachine({ faults: 1, faultModel: "byzantine" }),
  backup: primaryBackup({ replication: "synchronous" }),
  masters: multiMaster({ conflicts: lastWriteWins() }),
  quorums: leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() }),
}
const GROUPS = Object.keys(MODES)
const POLL = { timeout: 30_000, interval: 100 }

const CLASSES = Object.entries(MODES).map(([group, mode]) => {
  @Replicated({ name: `Till-${group}`, version: 1, mode, group })
  class Till {
    total = 0

    @Command()
    add(amount: number, context: ActorContext): number {
      context.log.info("adding", { amount })
      return (this.total += amount)
    }

    @Command()
    decline(): void {
      throw new ActorError("Declined")
    }

    @Command()
    crash(): void {
      throw new RangeError("by mistake")
    }

    @Query({ allow: ["office"] })
    read(): number {
      return this.total
    }
  }
  return Till
})

async function startDeployment() {
  await using stack = new AsyncDisposableStack()
  const groups = Object.fromEntries(GROUPS.slice(1).map((name) => [name, {}]))
  const { as, project } = stack.use(await startClosed({ groups, partitions: 2 }))
  const log = { copies: 1, maxBytes: 2 ** 26, maxEntryBytes: 2 ** 20 } as const
  const settings = {
    replicas: REPLICAS,
    partitions: 2,
    log,
    environment: "development",
    signed: true,
  } as const
  for (const group of GROUPS) await createGroup({ ...as("operator"), ...settings, group })
  const events: Array<HostEvent> = []
  await Promise.all(
    REPLICAS.map(async (replica) => {
      const options = { replica, actors: CLASSES, dataDir: project.path(replica) }
      stack.use(await host({ ...as(`replica-${replica}`), ...options, onEvent: (one) => events.push(one) }))
    }),
  )
  const client = stack.use(await connect({ ...as("caller-shop"), limits: { deadlineMs: 60_000 } }))
  const all = stack.move()
  return { as, client, events, [Symbol.asyncDispose]: () => all.disposeAsync() }
}

describe("the activity of a signed deployment in all modes", () => {
  it("shows the operator each call once, errors from before the first look, and exact rates", async () => {
    await using deployment = await startDeployment()
    const { as, client, events } = deployment
    for (const Till of CLASSES)
      await expect(client.actor(Till, "early").crash()).rejects.toThrow("RangeError")
    await using activity = observeActivity(GROUPS.map((group) => ({ ...as("operator"), group })))
    await expect.poll(async () => (await activity.look()).errors, POLL).toHaveLength(GROUPS.length)
    expect(await activity.look()).toMatchObject({ calls: [], notes: [], hasTraces: false })

    for (const Till of CLASSES) {
      for (const key of ["a", "b", "c"]) await client.actor(Till, key).add(1)
      const till = client.actor(Till, "a")
      for (const call of [till.decline, till.crash, till.read]) await expect(call()).rejects.toThrow(/./)
      const keys = client.keys(Till)[Symbol.asyncIterator]() // a built-in query, which is not listed
      await expect(keys.next()).rejects.toThrow("allow")
    }
    await sleep(1100) // the last second must end
    await expect.poll(async () => (await activity.look()).errors, POLL).toHaveLength(2 * GROUPS.length)
    const { calls, errors, series } = await activity.look()
    for (const group of GROUPS) {
      const own = calls.filter((call) => call.group === group)
      expect(
        own.map((one) => [one.key, one.method, one.kind, one.outcome, one.code].join()).toSorted(),
      ).toEqual([
        "a,add,command,returned,",
        "a,crash,command,failed,RangeError",
        "a,decline,command,threw,Declined",
        "a,read,query,refused,Forbidden",
        "b,add,command,returned,",
        "c,add,command,returned,",
      ])
      expect(own[0]).toMatchObject({ type: `Till-${group}`, caller: "shop" })
      const error = errors.find((one) => one.group === group && one.key === "early")
      expect(error?.stack).toMatch(/^RangeError: by mistake\n.*activity\.long\.test\.ts/)
      expect(error?.replicas).toHaveLength(group === "main" ? 3 : 1)
      const points = series.find((one) => one.group === group)?.points ?? []
      expect(points.reduce((sum, point) => sum + point.callsPerSecond, 0)).toBe(6)
      expect(points.reduce((sum, point) => sum + point.errorsPerSecond, 0)).toBe(3)
      expect(points.find((point) => point.callsPerSecond > 0)?.latencyMs?.p99).toBeGreaterThan(0)
      const lines = events.filter((event) => event.event === "actor-log" && event.group === group)
      expect(lines).toHaveLength(group === "main" ? 9 : 3)
      expect(lines[0]).toMatchObject({
        level: "info",
        message: "adding",
        fields: { amount: 1 },
        method: "add",
      })
    }

    await using brief = observeActivity(
      GROUPS.map((group) => ({ ...as("operator"), group, onlyActors: true })),
    )
    const busiestKeys = async (): Promise<unknown> => {
      await Promise.all(
        CLASSES.flatMap((Till) => Array.from({ length: 9 }, () => client.actor(Till, "b").add(1))),
      )
      return (await brief.look()).series.map(({ busiestActors }) => busiestActors[0]?.key)
    }
    await expect.poll(busiestKeys, POLL).toEqual(GROUPS.map(() => "b"))

    await using stranger = observeActivity([{ ...as("caller-shop"), group: "main" }])
    expect(await stranger.look()).toMatchObject({
      calls: [],
      errors: [],
      notes: [expect.stringContaining("operator's key")],
    })
    // The right to publish is not enough.
    await using connection = await openConnection(as("operator"))
    const place = { connection, group: "main", descriptor: undefined }
    const unsigned = await ask(ACTIVITY, place, { activity: {} }, { replicas: ["r0"], timeoutMs: 30_000 })
    expect(unsigned.get("r0")).toMatchObject({ isWithheld: true, calls: [], errors: [], actors: [] })
  }, 120_000)
})
