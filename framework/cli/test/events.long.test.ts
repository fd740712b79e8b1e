import { rmSync } from "node:fs"
import { pathToFileURL } from "node:url"
import { ClientId, ReplicaId } from "@lockstep/core"
import { logIdentityOf, messageSignerForLog, openConnection } from "@lockstep/nats"
import { decodeEventReply, encodeEventPoll } from "@lockstep/replication"
import {
  type ActorClass,
  type ActorContext,
  connect,
  CursorDiverged,
  Forbidden,
  GroupMismatch,
  host,
  stateMachine,
} from "lockstep"
import { createGroup } from "lockstep/admin"
import { expect, it } from "vitest"
import { diaryIn, linesOf, take } from "../../../test/integration/diary.ts"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { REPLICAS, startClosed } from "./closed.ts"
import { Deployed } from "./deployed.ts"

const SOURCE = `import { Command, primaryBackup, Replicated, stateMachine } from "lockstep"
function bell(options) {
  class Bell {
    ring(note, context) { context.emit(note) }
  }
  Command()(Bell.prototype, "ring", Object.getOwnPropertyDescriptor(Bell.prototype, "ring"))
  Replicated({ version: 1, messaging: true, ...options })(Bell)
  return Bell
}
export const actors = [
  bell({ name: "Voting", mode: stateMachine({ faults: 1, faultModel: "byzantine" }) }),
  bell({ name: "Primary", group: "primary", mode: primaryBackup({ replication: "semi-synchronous", replicas: 3, acknowledgements: 1 }) }),
]
`

type Bell = ActorClass<{ ring(note: string, context: ActorContext<string>): void }>

const KEYS = ["ada", "bob", "cy", "di"]
const UNITS = {
  servers: ["server-n0", "server-n1", "server-n2"],
  replicas: ["replica-r0", "replica-r1", "replica-r2"],
}

/** A caller with a subscription to each class of a deployed project. */
async function listenerOf({ project }: Deployed, cursors: ReadonlyArray<string | undefined> = []) {
  const { actors }: { actors: Array<Bell> } = await import(pathToFileURL(project.path("old/actors.js")).href)
  const client = await connect({
    ...operatorConnectionOptionsOf(readManifest(project.path("lockstep.yaml"))),
    keyFile: project.path("keys/caller-shop.key"),
    group: "bank",
    limits: { deadlineMs: 60_000 },
  })
  const subscriptions = actors.map((bell, index) => client.events(bell, { after: cursors[index] }))
  /** Expects this note from every actor, and nothing else. Returns each class's last cursor. */
  async function hear(note: string): Promise<ReadonlyArray<string | undefined>> {
    const heard = await Promise.all(subscriptions.map((events) => take(events, KEYS.length)))
    for (const received of heard)
      expect(received.map(({ key, event }) => `${key} ${event}`).toSorted()).toEqual(
        KEYS.map((key) => `${key} ${note}`),
      )
    for (const bell of actors) {
      await using keyed = client.events(bell, { key: "ada", after: "oldest" })
      for await (const { key, event } of keyed) {
        expect(key).toBe("ada")
        if (event === note) break
      }
    }
    return heard.map((received) => received.at(-1)?.cursor)
  }
  async function ring(note: string): ReturnType<typeof hear> {
    await Promise.all(subscriptions.map(({ started }) => started))
    await Promise.all(actors.flatMap((bell) => KEYS.map((key) => client.actor(bell, key).ring(note))))
    return hear(note)
  }
  const failures = () =>
    Promise.all(subscriptions.map((events) => take(events, 1).catch((error: unknown) => error)))
  return { ring, failures, [Symbol.asyncDispose]: () => client.close() }
}

it("subscriptions in both modes survive a killed primary, and cursors survive a restore if their events do", async () => {
  await using bank = new Deployed(SOURCE)
  await bank.render({ groups: { bank: { partitions: 2 } } })
  bank.supervisor.start()
  await bank.succeed("apply")
  await using listener = await listenerOf(bank)
  const first = await listener.ring("first")
  await bank.succeed("backup", "bank.backup")
  const { stdout } = await bank.project.run("status", "--group", "primary", "--json")
  const primary = `replica-${/"primary": ?"(r\d)"/.exec(stdout)?.[1]}`
  await bank.supervisor.stop(primary, "SIGKILL")
  const lost = await listener.ring("lost")

  const all = [...UNITS.replicas, ...UNITS.servers]
  await Promise.all(
    all.filter((unit) => unit !== primary).map((unit) => bank.supervisor.stop(unit, "SIGKILL")),
  )
  for (const unit of all) rmSync(bank.project.path(`data/bank/${unit}`), { recursive: true })
  bank.supervisor.start(...UNITS.servers)
  await bank.succeed("restore", "bank.backup")
  bank.supervisor.start(...UNITS.replicas)
  const outdated = listener.failures()
  await bank.succeed("apply")

  await using ahead = await listenerOf(bank, lost)
  await using resumed = await listenerOf(bank, first)
  expect(await ahead.failures()).toEqual([expect.any(CursorDiverged), expect.any(CursorDiverged)])
  await resumed.ring("again")
  expect(await outdated).toEqual([expect.any(GroupMismatch), expect.any(GroupMismatch)])
}, 300_000)

it("a signed group serves events only to an allowed caller under its own name", async () => {
  const Diary = diaryIn(stateMachine({ faults: 1, faultModel: "byzantine" }))
  await using stack = new AsyncDisposableStack()
  const { as, project } = stack.use(await startClosed())
  const log = { copies: 1, maxBytes: 2 ** 30, maxEntryBytes: 2 ** 20 } as const
  const group = await createGroup({
    ...as("operator"),
    replicas: REPLICAS,
    log,
    environment: "development",
    signed: true,
  })
  for (const replica of REPLICAS)
    stack.use(
      await host({ ...as(`replica-${replica}`), replica, actors: [Diary], dataDir: project.path(replica) }),
    )
  const shop = stack.use(await connect({ ...as("caller-shop"), limits: { deadlineMs: 60_000 } }))
  const office = stack.use(await connect({ ...as("caller-office"), limits: { deadlineMs: 60_000 } }))
  await shop.actor(Diary, "a").write(["one"])
  expect(linesOf(await take(shop.events(Diary, { after: "oldest" }), 1))).toEqual(["one"])
  await expect(office.events(Diary).started).rejects.toThrow(Forbidden)

  // Each caller signs a poll in the name of `shop`. Only the last poll is genuine, so the first reply must answer it.
  const replied = Promise.withResolvers<number | undefined>()
  const [other, own] = await Promise.all(
    (["caller-office", "caller-shop"] as const).map(async (holder) =>
      stack.use(await openConnection(as(holder))),
    ),
  )
  own?.subscribe("answer.main.*.shop.*", (_, bytes) => replied.resolve(decodeEventReply(bytes)?.subscription))
  await own?.nats.flush()
  for (const [subscription, connection] of [other, own].entries()) {
    const identity = logIdentityOf(group, 0)
    const poll = {
      client: ClientId("shop--rqhmv"),
      subscription,
      logId: identity.logId,
      type: "Diary",
      number: 0,
    }
    const bytes = encodeEventPoll({ _tag: "Read", ...poll })
    if (connection === other) connection?.publish("ask.main.events-0.r0", bytes)
    const signed = messageSignerForLog(connection?.key, identity)?.signRequest(ReplicaId("r0"), bytes)
    connection?.publish("ask.main.events-0.r0", signed ?? bytes)
    await connection?.nats.flush()
  }
  expect(await replied.promise).toBe(1)
}, 120_000)
