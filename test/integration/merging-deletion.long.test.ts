import { mkdtempDisposable, readdir, readFile } from "node:fs/promises"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { encode } from "@lockstep/core"
import { compactGroup } from "@lockstep/operator"
import {
  host,
  leaderless,
  type ActorContext,
  type Client,
  Command,
  connect,
  crdt,
  multiMaster,
  ORSet,
  PNCounter,
  Query,
  Replicated,
} from "lockstep"
import { developSites, startServer } from "lockstep/develop"
import { YDoc } from "lockstep/yjs"
import { expect, it } from "vitest"

const mode = multiMaster({ conflicts: crdt(), replicas: 3 })

@Replicated({ name: "test/Cart", version: 1, mode })
class Cart {
  readonly total = new PNCounter()
  readonly items = new ORSet<string>()

  @Command()
  add(item: string, price: number): void {
    this.items.add(item)
    this.total.add(price)
  }

  @Command()
  discard(context: ActorContext): void {
    context.delete()
  }

  @Query()
  look(): ReadonlyArray<string | number> {
    return [this.total.value, ...this.items.values]
  }
}

@Replicated({ name: "test/Page", version: 1, mode })
class Page {
  readonly body = new YDoc()

  @Command()
  discard(context: ActorContext): void {
    context.delete()
  }
}

async function keysAt(client: Client, Class = Cart): Promise<ReadonlyArray<string>> {
  const keys: Array<string> = []
  for await (const key of client.keys(Class)) keys.push(key)
  return keys.toSorted()
}

it("sites that delete and write while they are cut off keep only the concurrent writes", async () => {
  await using sites = await developSites([Cart, Page])
  await using here = await connect({ servers: sites.servers[0] ?? "" })
  await using there = await connect({ servers: sites.servers[1] ?? "" })
  for (const key of ["ann", "bob", "eve"]) await here.actor(Cart, key).add("tea", 10)
  await here.converged()
  await expect(here.actor(Page, "home").discard()).rejects.toThrow("state.body is a YDoc")

  sites.cut()
  for (const client of [here, there]) await client.actor(Cart, "ann").look() // picks the site's replica
  for (const key of ["ann", "bob"]) await here.actor(Cart, key).discard()
  await there.actor(Cart, "bob").add("jam", 3)
  expect([await keysAt(here), await keysAt(there)]).toEqual([["eve"], ["ann", "bob", "eve"]])

  sites.join()
  for (const client of [here, there]) await client.converged()
  for (const client of [here, there]) {
    expect(await client.actor(Cart, "ann").look()).toEqual([0])
    expect(await client.actor(Cart, "bob").look()).toEqual([3, "jam"])
    expect(await keysAt(client)).toEqual(["bob", "eve"])
  }
})

const quorums = leaderless({ n: 3, r: 2, w: 2, conflicts: crdt() })

@Replicated({ name: "test/Cart", version: 1, mode: quorums })
class SpreadCart extends Cart {}

it.each([
  ["multiMaster", Cart, mode],
  ["leaderless", SpreadCart, quorums],
] as const)(
  "compaction erases a deleted %s actor from the files of all replicas",
  async (_, Class, ofClass) => {
    await using folder = await mkdtempDisposable(join(tmpdir(), "lockstep-"))
    await using server = await startServer()
    const [servers, replicas] = [server.url, ["r0", "r1", "r2"]]
    const start = async (stack: AsyncDisposableStack): Promise<void> => {
      const options = {
        servers,
        group: "main",
        actors: [Class],
        environment: "development",
        create: { replicas },
      } as const
      await Promise.all(
        replicas.map(async (replica) => {
          const dataDir = join(folder.path, replica)
          const running = await host({
            ...options,
            replica,
            dataDir,
            accept: ["unverified-callers"],
            onEvent: () => undefined,
          })
          stack.defer(() => running.drain({ deadlineMs: 2000 }))
        }),
      )
    }
    const secrets = [Buffer.from("a secret item"), encode(987_654_321_987n)]
    {
      await using hosts = new AsyncDisposableStack()
      await start(hosts)
      await using client = await connect({ servers })
      await client.actor(Class, "ann").add("a secret item", 987_654_321_987)
      await client.actor(Class, "bob").add("tea", 10)
      await client.actor(Class, "ann").discard()
      expect(await foundIn(folder.path, secrets)).toEqual([true, true])
      expect(await compactGroup({ servers, mode: ofClass })).toEqual({ isComplete: true, remains: [] })
      expect(await foundIn(folder.path, secrets)).toEqual([false, false])
    }
    await using hosts = new AsyncDisposableStack()
    await start(hosts)
    await using client = await connect({ servers })
    expect(await keysAt(client, Class)).toEqual(["bob"])
    await client.actor(Class, "ann").add("jam", 3)
    expect(await client.actor(Class, "ann").look()).toEqual([3, "jam"])
  },
)

async function foundIn(folder: string, secrets: ReadonlyArray<Buffer>): Promise<ReadonlyArray<boolean>> {
  const entries = await readdir(folder, { recursive: true, withFileTypes: true })
  const files = entries
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => readFile(join(parentPath, name)).catch(emptyIfRemoved))
  const contents = await Promise.all(files)
  return secrets.map((secret) => contents.some((bytes) => bytes.includes(secret)))
}

/** A running replica renames and removes files. */
function emptyIfRemoved(error: NodeJS.ErrnoException): Buffer {
  if (error.code === "ENOENT") return Buffer.alloc(0)
  throw error
}
