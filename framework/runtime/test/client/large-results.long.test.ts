import { Command, connect, primaryBackup, Query, Replicated, stateMachine } from "lockstep"
import { develop } from "lockstep/develop"
import { expect, it } from "vitest"
import { caughtUp } from "../../../../test/groups/hosts.ts"

/** Detects hangs, not slowness: one thread runs the caller and all replicas, and moves 75 MB. */
const limits = { deadlineMs: 60_000 }
/**
 * A long lease: on a busy machine the thread can miss renewals for a second, which would cause an election.
 */
const timing = { leaseMs: 20_000 }

@Replicated({ name: "test/Voted", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Voted {
  readers = 0
  @Query()
  read(length: number): string {
    return "x".repeat(length)
  }
  @Command()
  lend(length: number): string {
    this.readers++
    return "x".repeat(length)
  }
  @Query()
  lent(): number {
    return this.readers
  }
}

@Replicated({ name: "test/Copied", version: 1, mode: primaryBackup({ replication: "synchronous", timing }) })
class Copied extends Voted {
  /** Runs until the test releases it. */
  @Command()
  async bind(): Promise<number> {
    await new Promise<void>((resolve) => void (bound = resolve))
    return this.readers
  }
}

let bound = (): void => undefined

it.each([
  ["voted on", Voted],
  ["of a primary", Copied],
])(
  "a hundred results of half a megabyte, %s, all arrive, and each command is executed once",
  async (_name, actor) => {
    await using group = await develop([actor])
    await caughtUp(group.hosts)
    await using client = await connect({ servers: group.servers, limits })
    const books = Array.from({ length: 50 }, (_, i) => client.actor(actor, `${i}`))
    const answers = await Promise.all(books.flatMap((book) => [book.lend(500_000), book.read(500_000)]))
    expect(answers.every(({ length }) => length === 500_000)).toBe(true)
    // The same for calls that are sent while others are in flight.
    const later: Array<Promise<string>> = []
    for (const book of books) {
      later.push(book.lend(500_000))
      await new Promise((resolve) => setImmediate(resolve))
    }
    expect((await Promise.all(later)).every(({ length }) => length === 500_000)).toBe(true)
    expect(await Promise.all(books.map((book) => book.lent()))).toEqual(books.map(() => 2))
  },
)

it("large results arrive while another command is still running", async () => {
  await using group = await develop([Copied])
  await caughtUp(group.hosts)
  await using client = await connect({ servers: group.servers, limits })
  const book = client.actor(Copied, "a")
  const binding = client.actor(Copied, "slow").bind()
  for (let i = 0; i < 20; i++) expect(await book.lend(1_000_000)).toHaveLength(1_000_000)
  // Each call is resent at most once or twice, not until the slow command ends.
  expect(client.counts.batches).toBeLessThan(40)
  bound()
  expect(await binding).toBe(0)
})
