import { setTimeout as sleep } from "node:timers/promises"
import { type ActorContext, Command, connect, primaryBackup, Query, Replicated } from "lockstep"
import { splitGroup } from "lockstep/admin"
import { develop } from "lockstep/develop"
import { expect, it } from "vitest"

const KEYS = Array.from({ length: 16 }, (_, i) => `k${i}`)

@Replicated({
  name: "Post",
  version: 1,
  messaging: true,
  mode: primaryBackup({ replication: "semi-synchronous" }),
})
class Post {
  sent = 0
  stamps = 0
  received: Array<number> = []

  @Command()
  async send(to: string, context: ActorContext): Promise<number> {
    await sleep(20)
    context.send(Post, to).receive(++this.sent)
    return this.sent
  }

  @Command()
  receive(serial: number): void {
    this.received.push(serial)
  }

  @Command()
  async stamp(): Promise<number> {
    await sleep(1000)
    return ++this.stamps
  }

  @Query()
  read(): Array<number> {
    return this.received
  }
}

it("a primary-backup group splits twice under load, and keeps its calls and messages", async () => {
  await using group = await develop([Post], { storage: "disk" })
  const { servers } = group
  await using client = await connect({ servers })
  const posts = KEYS.map((key) => client.actor(Post, key))
  await using hasty = await connect({ servers, limits: { deadlineMs: 500 } })
  // On a busy machine, the first election may outlast that deadline.
  await expect.poll(() => hasty.actor(Post, "k0").read(), { timeout: 30_000 }).toEqual([])
  const failures = await Promise.all(
    KEYS.map((key) =>
      hasty
        .actor(Post, key)
        .stamp()
        .catch((error) => error),
    ),
  )
  expect(failures).toMatchObject(KEYS.map(() => ({ _tag: "OutcomeUnknown" })))
  const load = { rounds: 0, isOver: false }
  const loading = (async () => {
    while (!load.isOver) {
      const serials = await Promise.all(posts.map((post, i) => post.send(KEYS.at(i - 1) ?? "")))
      expect(new Set(serials)).toEqual(new Set([++load.rounds]))
    }
  })()

  for (const partitions of [2, 4])
    expect(await splitGroup({ servers, partitions })).toMatchObject({ partitions })
  load.isOver = true
  await loading

  // Only the parent knows the outcomes of these calls, also for the actors that have moved.
  await expect.poll(() => Promise.all(failures.map((error) => hasty.retry(error)))).toEqual(KEYS.map(() => 1))
  const serials = Array.from({ length: load.rounds }, (_, i) => i + 1)
  await expect
    .poll(() => Promise.all(posts.map((post) => post.read())), { timeout: 10_000 })
    .toEqual(KEYS.map(() => serials))
  const actorsOf = ({ groups }: (typeof group.hosts)[number]): number =>
    groups.flatMap(({ status }) => status).reduce((sum, { actors }) => sum + actors, 0)
  await expect.poll(() => group.hosts.map(actorsOf), { timeout: 10_000 }).toEqual([16, 16, 16])
})
