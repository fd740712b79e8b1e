import { expect, it, vi } from "vitest"
import { restart, Savers, started } from "./savers.ts"

// A busy machine is slow to start processes.
vi.setConfig({ testTimeout: 240_000 })

it("a rolling restart with new code keeps all results and fails no call, and an incompatible build has no effect", async () => {
  const { group, client } = await started(1)
  await using _ = group
  const savers = new Savers(client)
  await savers.raisedBy(1)
  await restart(group, group.names, "next")
  await savers.raisedBy(2)
  // New fields need a new version, so this replica does not start. The others keep serving.
  await group.replica("r0").stop()
  const forgotten = await group.add("r0", { env: { CODE: "forgotten" } })
  await expect(forgotten.start()).rejects.toThrow(
    /at version 1 .* the class also has `notes`, but the class version was not raised/,
  )
  for (const raised of await savers.stop()) expect(raised).toMatch(/^1+2+$/)
  await client.close()
})
