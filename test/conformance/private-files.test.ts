import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, statSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { Command, Replicated } from "lockstep"
import { startServer } from "lockstep/develop"
import { describe, expect, it, onTestFinished } from "vitest"
import { HostGroup } from "../groups/hosts.ts"
import { FOUR_MODES } from "./modes.ts"

const NUMBER = "4111-1111-1111-1111"

describe("the files of replicas and their server", { timeout: 60_000 }, () => {
  it.each(FOUR_MODES)("are private with %s, also in a folder that others may read", async (_, mode) => {
    @Replicated({ name: "Card", version: 1, mode })
    class Card {
      number = ""

      @Command()
      save(number: string): void {
        this.number = number
      }
    }
    const [umask, folder] = [process.umask(0o022), mkdtempSync(join(tmpdir(), "lockstep-private-"))]
    onTestFinished(() => {
      process.umask(umask)
      rmSync(folder, { recursive: true })
    })
    for (const open of ["r1", "store"]) mkdirSync(join(folder, open))
    await using server = await startServer({ storeDir: join(folder, "store") })
    const hosting = (replica: string) => ({ dataDir: join(folder, replica) })
    await using group = await HostGroup.start([Card], { server, hosting })
    await using client = await group.connect()
    await client.actor(Card, "ada").save(NUMBER)
    await group.stopAll()

    const modeOf = (path: string): string => (statSync(join(folder, path)).mode & 0o777).toString(8)
    const holding = globSync("**", { cwd: folder }).filter(
      (path) => statSync(join(folder, path)).isFile() && readFileSync(join(folder, path)).includes(NUMBER),
    )
    expect(holding.filter((path) => /^r\d/.test(path))).not.toEqual([])
    expect(holding.filter((path) => modeOf(path) !== "600")).toEqual([])
    expect(modeOf("r0")).toBe("700")
  })
})
