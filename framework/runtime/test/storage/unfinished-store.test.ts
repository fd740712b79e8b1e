import { spawn } from "node:child_process"
import { once } from "node:events"
import { existsSync, mkdtempSync, rmSync, statSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setImmediate as turn } from "node:timers/promises"
import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { expect, it } from "vitest"
import { CheckpointStore } from "../../src/storage/store.ts"

const STORE = new URL("../../src/storage/store.ts", import.meta.url).href

it("a checkpoint store is not corrupt if the process was killed while creating it", async () => {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-unfinished-"))
  const place = { group: GroupName("g"), replica: ReplicaId("r0"), logId: "log" }
  const program = `
    const { CheckpointStore } = await import(${JSON.stringify(STORE)})
    for (let partition = 0; partition < 10_000; partition++)
      new CheckpointStore(${JSON.stringify(folder)}, { ...${JSON.stringify(place)}, partition })`
  try {
    for (let partition = 0; partition < 3; partition++) {
      const child = spawn(process.execPath, ["--input-type=module", "-e", program], { stdio: "inherit" })
      const file = join(folder, `g-${partition}-r0.sqlite`)
      while (child.exitCode === null && !(existsSync(file) && statSync(file).size > 0)) await turn()
      child.kill("SIGKILL")
      await once(child, "exit")
      for (let made = 0; existsSync(join(folder, `g-${made}-r0.sqlite`)); made++) {
        const store = new CheckpointStore(folder, { ...place, partition: Partition(made) })
        expect(store.load()).toBeUndefined()
        store.close()
      }
    }
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
})
