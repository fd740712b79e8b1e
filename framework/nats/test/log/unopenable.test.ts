import { globSync, mkdtempSync, renameSync, rmSync, symlinkSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { openConnection, startServer } from "@lockstep/nats"
import { jetstreamManager } from "@nats-io/jetstream"
import { expect, it, onTestFinished } from "vitest"
import { appending, makeLog } from "../log.ts"

it("the supported server keeps a log that it could not open at one start", { timeout: 60_000 }, async () => {
  const storeDir = mkdtempSync(join(tmpdir(), "lockstep-unopenable-"))
  onTestFinished(() => rmSync(storeDir, { recursive: true }))
  await using server = await startServer({ storeDir })
  await using log = await makeLog(server)
  await appending(log)("acknowledged")
  await log.connection.close()
  await server.kill("SIGTERM")

  // A link to itself stands for a wrong owner, because not even root can open it.
  const [block = ""] = globSync(join(storeDir, "**", log.stream, "msgs/*.blk"))
  renameSync(block, join(storeDir, "aside"))
  symlinkSync(block, block)
  await server.restart()
  await server.kill("SIGTERM")
  renameSync(join(storeDir, "aside"), block)

  await server.restart()
  await using connection = await openConnection({ servers: server.url, name: "test" })
  const { streams } = await jetstreamManager(connection.nats)
  expect((await streams.getMessage(log.stream, { seq: 1 }))?.string()).toBe("acknowledged")
})
