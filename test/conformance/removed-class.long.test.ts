import { openConnection } from "@lockstep/nats"
import type { ReplicationMode } from "@lockstep/replication"
import { takeClassCensus } from "@lockstep/runtime"
import {
  type ActorClass,
  type ActorContext,
  Command,
  erasureCoded,
  Query,
  Replicated,
  stateMachine,
} from "lockstep"
import { splitGroup, upgradeSchema } from "lockstep/admin"
import { describe, expect, it, vi } from "vitest"
import { caughtUp, HostGroup, type Hosting } from "../groups/hosts.ts"
import { accountIn } from "./changed-class.ts"
import { FOUR_MODES } from "./modes.ts"

const TWO_PARTITIONS = { create: { partitions: 2 } }
const ACCEPTING = { accept: ["removed-class-data"] } as const

function classesIn(
  mode: ReplicationMode,
  options: { readonly group?: string; readonly messaging?: true } = {},
) {
  @Replicated({ name: "Coupon", version: 1, mode, ...options })
  class Coupon {
    uses = 0

    @Command()
    use(): number {
      return ++this.uses
    }

    @Command()
    remind(context: ActorContext): void {
      context.send(Coupon, context.key, { after: "1 day", name: "reminder" }).use()
    }

    @Command()
    close(context: ActorContext): void {
      context.delete()
    }

    @Query()
    read(): number {
      return this.uses
    }
  }
  return { Account: accountIn(mode, () => ({ cents: 0 })), Coupon }
}

/** A later Coupon, whose field has another type. */
function otherCouponIn(mode: ReplicationMode) {
  @Replicated({ name: "Coupon", version: 1, mode })
  class Coupon {
    uses = ""

    @Command()
    use(): string {
      return (this.uses += "x")
    }
  }
  return Coupon
}

async function deploy(
  group: HostGroup,
  actors: ReadonlyArray<ActorClass>,
  hosting: Hosting = {},
): Promise<void> {
  for (const replica of group.names) {
    await group.stop(replica)
    await group.start(replica, { actors, ...hosting })
    await caughtUp(group.hosts)
  }
}

/** Returns the error with which the first replica refuses a build, and starts it again with `running`. */
async function refusalOf(
  group: HostGroup,
  actors: ReadonlyArray<ActorClass>,
  running: ReadonlyArray<ActorClass>,
): Promise<string> {
  const error = await deploy(group, actors).then(() => "accepted", String)
  await group.start("r0", { actors: running })
  await caughtUp(group.hosts)
  return error
}

describe.each(FOUR_MODES)("a class of the mode %s", (_, mode) => {
  it("is refused with its counts, leaves once its actors are deleted, and returns with other fields", async () => {
    const { Account, Coupon } = classesIn(mode)
    await using group = await HostGroup.start([Account, Coupon], TWO_PARTITIONS)
    await using client = await group.connect()
    await client.actor(Account, "ada").add("cents", 5)
    for (const key of "abcde") await client.actor(Coupon, key).use()
    await client.actor(Coupon, "e").close()
    await settled(group)
    expect(await refusalOf(group, [Account], [Account, Coupon])).toMatch(
      /^WrongBuild: this build removes the class Coupon, but group main still has 4 actors of it\..*context\.delete/,
    )

    for await (const key of client.keys(Coupon)) await client.actor(Coupon, key).close()
    await settled(group)
    await deploy(group, [Account])
    expect(await client.actor(Account, "ada").read("cents")).toBe(5)

    const Other = otherCouponIn(mode)
    await deploy(group, [Account, Other])
    await using later = await group.connect()
    expect(await later.actor(Other, "new").use()).toBe("x")
  })
})

describe.each([FOUR_MODES.at(0), FOUR_MODES.at(-1)].filter((one) => one !== undefined))(
  "a moved class of the mode %s",
  (_, mode) => {
    it("starts empty in another group once that is accepted, and finds its actors again when it moves back unchanged", async () => {
      const { Account, Coupon } = classesIn(mode)
      const { Coupon: Moved } = classesIn(mode, { group: "shop" })
      await using group = await HostGroup.start([Account, Coupon], TWO_PARTITIONS)
      await using client = await group.connect()
      await client.actor(Coupon, "a").use()
      await client.actor(Coupon, "a").use()
      await deploy(group, [Account, Moved], ACCEPTING)
      await using moved = await group.connect()
      expect(await moved.actor(Moved, "a").use()).toBe(1)
      await deploy(group, [Account])
      expect(await censusOf(group)).toMatchObject([{ type: "Coupon", actors: 1 }])

      await expect(deploy(group, [Account, otherCouponIn(mode)], ACCEPTING)).rejects.toThrow("`uses`")
      await group.start("r0", { actors: [Account] })
      await caughtUp(group.hosts)
      await deploy(group, [Account, Coupon], ACCEPTING)
      await using back = await group.connect()
      expect(await back.actor(Coupon, "a").use()).toBe(3)
    })
  },
)

describe.each(FOUR_MODES.slice(0, 2))("the only class with messaging, in the mode %s", (_, mode) => {
  it("can be rolled back once its timers are gone, and keeps its idempotency keys", async () => {
    const { Account, Coupon } = classesIn(mode, { messaging: true })
    await using group = await HostGroup.start([Account], TWO_PARTITIONS)
    await deploy(group, [Account, Coupon])
    await using client = await group.connect()
    const once = () => client.actor(Coupon, "a", { idempotencyKey: "first" }).use()
    await client.actor(Coupon, "a").use()
    await once()
    await client.actor(Coupon, "a").remind()
    expect(await refusalOf(group, [Account], [Account, Coupon])).toContain("has 1 actor and 1 timer of it")
    const { Coupon: Moved } = classesIn(mode, { messaging: true, group: "shop" })
    expect(await refusalOf(group, [Account, Moved], [Account, Coupon])).toContain(
      "moves the class Coupon to group shop, but its data is in group main",
    )

    await client.actor(Coupon, "a").close()
    await deploy(group, [Account])
    await deploy(group, [Account]) // the active build restarts on the outbox's rows
    await client.actor(Account, "ada").add("cents", 5)
    await deploy(group, [Account, Coupon])
    expect([await once(), await client.actor(Coupon, "a").read()]).toEqual([2, 0])
    await client.actor(Coupon, "b").remind()
  })

  it("keeps the data that was accepted until the class returns", async () => {
    const { Account, Coupon } = classesIn(mode, { messaging: true })
    await using group = await HostGroup.start([Account, Coupon], TWO_PARTITIONS)
    await using client = await group.connect()
    await client.actor(Coupon, "a").use()
    await client.actor(Coupon, "a").remind()
    await deploy(group, [Account], ACCEPTING)
    await deploy(group, [Account])
    await client.actor(Account, "ada").add("cents", 5)
    await settled(group)
    expect((await censusOf(group)).find(({ type }) => type === "Coupon")).toMatchObject({
      actors: 1,
      timers: 1,
    })
    await expect(splitGroup({ servers: group.server.url, partitions: 4 })).rejects.toThrow(
      "stores the messages and timers of removed classes",
    )
    await deploy(group, [Account, Coupon])
    expect(await client.actor(Coupon, "a").use()).toBe(2)
    expect(await refusalOf(group, [Account], [Account, Coupon])).toContain("has 1 actor and 1 timer of it")
  })
})

it("upgradeSchema removes a class without data from a group with erasure-coded checkpoints", async () => {
  const checkpoints = erasureCoded({ data: 2, parity: 1 })
  const { Account, Coupon } = classesIn(stateMachine({ faults: 1, faultModel: "byzantine", checkpoints }))
  await using group = await HostGroup.start([Account, Coupon], TWO_PARTITIONS)
  await using client = await group.connect()
  await client.actor(Account, "ada").add("cents", 5)
  await client.actor(Coupon, "a", { idempotencyKey: "leaves a tombstone" }).use()
  const upgrade = (...actors: Array<ActorClass>) => upgradeSchema({ servers: group.server.url, actors })
  const restart = async (...actors: Array<ActorClass>): Promise<void> => {
    await group.stopAll()
    for (const replica of group.names) await group.start(replica, { actors })
    await caughtUp(group.hosts)
  }
  await group.stop("r0")
  const early = await group.start("r0", { actors: [Account] })
  await expect.poll(() => early.status[0]?.waits).toContain("call upgradeSchema()")
  await group.stop("r0")
  await group.startAll(["r0"])
  await expect(upgrade(Account)).rejects.toThrow("group main still has 1 actor of it")

  await client.actor(Coupon, "a").close()
  await upgrade(Account)
  await restart(Account)
  expect(await client.actor(Account, "ada").read("cents")).toBe(5)
  await upgrade(Account, Coupon)
  await restart(Account, Coupon)
  expect(await client.actor(Coupon, "a").use()).toBe(1)
})

async function censusOf({ server, names }: HostGroup) {
  await using connection = await openConnection({ servers: server.url, name: "test" })
  const census = await takeClassCensus(
    { connection, group: "main" },
    { types: [], replicas: names, quorum: 1 },
  )
  return census.classes
}

/** Waits until all replicas have the same actors, because each counts its own. */
function settled({ hosts }: HostGroup): Promise<void> {
  const digests = () => new Set(hosts.map(({ status }) => status.map((one) => one.stateDigest()).join()))
  return vi.waitFor(() => expect(digests().size).toBe(1), { timeout: 60_000 })
}
