import { expect, it } from "vitest"
import { ON_PACKAGE, ProcessGroup } from "../groups/processes.ts"
import { Basket } from "./basket.ts"

it.each([
  { what: "small", rounds: 60, items: 10 },
  { what: "large", rounds: 1, items: 800 },
])("creates more $what actors than its heap holds, with default settings", async ({ rounds, items }) => {
  await using group = await ProcessGroup.start({
    module: new URL("basket.ts", import.meta.url),
    names: ["r0"],
    disks: true,
    env: { NODE_OPTIONS: `${ON_PACKAGE} --max-old-space-size=96` },
  })
  await using client = await group.connect({ limits: { deadlineMs: 20_000 } })
  for (let round = 0; round < rounds; round++)
    await Promise.all(
      Array.from({ length: 1000 }, (_, i) => client.actor(Basket, `${round}/${i}`).fill(items)),
    )
  expect(await client.actor(Basket, "0/0").size()).toBe(items)
  const [status] = await group.replica("r0").status()
  expect(status?.actors).toBe(rounds * 1000)
})
