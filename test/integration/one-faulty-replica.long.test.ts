import { expect, it } from "vitest"
import { ProcessGroup } from "../groups/processes.ts"
import { type Fault, ledgers, Load } from "./load.ts"

const faults: ReadonlyArray<readonly [replica: string, fault: Fault]> = [
  ["r1", "state"],
  ["r2", "error"],
]
it.each(faults)("identifies %s when its %s becomes wrong", async (name, fault) => {
  await using group = await ProcessGroup.start(ledgers({ [name]: fault }))
  await using client = await group.connect()
  const load = new Load(client)
  await load.progress(450)
  await load.stopAndCheck()
  // A wrong state shows only in the last queries, whose wrong replies may arrive after the quorum.
  await expect.poll(() => [...client.counts.dissents.keys()], { timeout: 30_000 }).toEqual([name])
})
