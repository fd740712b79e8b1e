import { readdirSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { Malformed } from "@lockstep/core"
import { Command, primaryBackup, Replicated } from "lockstep"
import { changeMembership } from "lockstep/admin"
import { expect, it, vi } from "vitest"
import { CheckpointStore } from "../../framework/runtime/src/storage/store.ts"
import { HostGroup } from "../groups/hosts.ts"

const mode = primaryBackup({ replication: "asynchronous" })
const ONLY_AT_R0 = "a write that only r0 has"

@Replicated({ name: "test/Note", version: 1, mode })
class Note {
  text = ""

  @Command()
  write(text: string): void {
    this.text = text
  }
}

async function write(group: HostGroup, text: string, times = 1): Promise<void> {
  await using client = await group.connect()
  for (let i = 0; i < times; i++) await client.actor(Note, `n${i}`).write(text)
}

it("keeps a copy of a journal with writes that no peer has, if the store turns out damaged during a download", async () => {
  const options = { create: { checkpointEveryBatches: 10 }, hosting: { truncateMarginEntries: 0 } }
  await using group = await HostGroup.start([Note], options)
  for (const replica of ["r1", "r2", "r0"]) {
    await group.inSync()
    await write(group, "earlier", 25)
    if (replica === "r0") await write(group, ONLY_AT_R0) // in its journal, after a checkpoint that differs too
    await group.abreast()
    await group.stop(replica)
  }
  await group.start("r1")
  await group.start("r2")
  await group.start("r3")
  const members = { servers: group.server.url, mode, voters: ["r1", "r2", "r3"] }
  await changeMembership({ ...members, acceptLoss: true })
  await write(group, "later", 200)
  await changeMembership({ ...members, standbys: ["r0"] })

  const stage = vi.spyOn(CheckpointStore.prototype, "stage").mockImplementationOnce(() => {
    throw new Malformed("a page is damaged")
  })
  const returned = await group.start("r0")
  await vi.waitUntil(() => stage.mock.calls.length > 1 && returned.caughtUp, 60_000)
  const folder = group.dataDir("r0")
  const files = readdirSync(folder, { recursive: true, withFileTypes: true }).filter((one) => one.isFile())
  const holders = files.filter((one) => readFileSync(join(one.parentPath, one.name)).includes(ONLY_AT_R0))
  expect(holders.filter(({ name }) => !name.includes(".sqlite"))).not.toEqual([])
}, 120_000)
