import { expect, it } from "vitest"
import { processMemory } from "../bench/disk.ts"
import { ON_PACKAGE, ProcessGroup } from "../groups/processes.ts"
import { Book, PrimaryBook } from "./scanned-book.ts"

const BOOKS = 600

function startGroup(
  actorClass: { readonly name: string },
  names: ReadonlyArray<string>,
): Promise<ProcessGroup> {
  return ProcessGroup.start({
    module: new URL("scanned-book.ts", import.meta.url),
    names,
    disks: true,
    env: {
      BOOK: actorClass.name,
      MALLOC_MMAP_THRESHOLD_: "131072", // as in a replica that is rendered with `memory`
      NODE_OPTIONS: `${ON_PACKAGE} --max-old-space-size=256 --max-semi-space-size=1`,
    },
  })
}

function expectWithin512MiB({ replicas }: ProcessGroup): void {
  for (const { pid = 0 } of replicas) expect(processMemory(pid)?.peakBytes).toBeLessThan(512 * 2 ** 20)
}

it.each([
  { actorClass: Book, names: ["r0"], by: "calls" },
  { actorClass: Book, names: ["r0"], by: "messages" },
  { actorClass: PrimaryBook, names: ["r0", "r1"], by: "calls" },
  { actorClass: PrimaryBook, names: ["r0", "r1"], by: "messages" },
])("fills tables of $actorClass.name by $by within 512 MiB", { timeout: 600_000 }, async (given) => {
  const { actorClass, names, by } = given
  await using group = await startGroup(actorClass, names)
  await using client = await group.connect({ limits: { deadlineMs: 70_000 } })
  const book = (index: number) => client.actor(actorClass, `b${index}`)
  let next = 0
  const caller = async () => {
    while (next < BOOKS) await book(next++).scan()
  }
  if (by === "calls") await Promise.all(Array.from({ length: 64 }, caller))
  else await book(0).scanAll(BOOKS)
  await expect.poll(() => book(BOOKS - 1).size(), { timeout: 400_000, interval: 1000 }).toBe(160)
  expectWithin512MiB(group)
})

it.each([
  { actorClass: Book, names: ["r0"] },
  { actorClass: PrimaryBook, names: ["r0", "r1"] },
])(
  "calls 1,000 large actors of $actorClass.name at once within 512 MiB",
  { timeout: 600_000 },
  async (given) => {
    const { actorClass, names } = given
    await using group = await startGroup(actorClass, names)
    await using client = await group.connect({ limits: { deadlineMs: 280_000 } })
    const books = Array.from({ length: 1000 }, (_, index) => client.actor(actorClass, `b${index}`))
    for (const before of [0, 600_000])
      expect(new Set(await Promise.all(books.map((book) => book.paint())))).toEqual(new Set([before]))
    expectWithin512MiB(group)
  },
)
