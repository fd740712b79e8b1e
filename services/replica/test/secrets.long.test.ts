import { globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { startServer } from "lockstep/develop"
import { connectDynamic } from "lockstep/dynamic"
import { expect, it, onTestFinished } from "vitest"
import { beside, run } from "./program.ts"

it("an effect gets a secret, which reaches neither the replica's output nor the replicated log", async () => {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-secrets-"))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  await using server = await startServer({ storeDir: folder })
  const settings = {
    SERVERS: server.url,
    REPLICA: "r0",
    CREATE_REPLICAS: "r0",
    MODULE: beside("mailer.mjs"),
    SECRETS: "MAIL_TOKEN",
    SECRETS_DIR: folder,
  }
  await using unprepared = run(settings)
  expect((await unprepared.saw("failed"))["error"]).toContain("MAIL_TOKEN.secret does not exist")

  writeFileSync(join(folder, "MAIL_TOKEN.secret"), "open-sesame\n")
  await using replica = run(settings)
  await replica.saw("started")
  await using client = await connectDynamic({ servers: server.url })
  await client.call("Mailer", "a", "send")
  const stored = () =>
    globSync(join(folder, "**/*.blk"))
      .map((file) => readFileSync(file, "latin1"))
      .join()
  for (const read of [stored, () => JSON.stringify(replica.lines)]) {
    await expect.poll(read, { timeout: 30_000 }).toContain("the token [secret MAIL_TOKEN] was refused")
    expect(read()).not.toContain("open-sesame")
  }
})
