import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { startServer } from "@lockstep/nats"
import { describe, expect, it } from "vitest"
import { appending, makeLog } from "../log.ts"

describe("a log whose servers are out of storage", () => {
  it.each([
    ["the server is", "jetstream { store_dir: $NATS_STORE, max_file: 100KB }", /insufficient resources/],
    [
      "the account is",
      "jetstream { store_dir: $NATS_STORE }\naccounts { A { jetstream { max_file: 100KB }, users: [{ user: a, password: a }] } }\nno_auth_user: a",
      /resource limits exceeded for account/,
    ],
  ])("rejects an entry at once if %s full, with the server's reason", async (_, config, reason) => {
    const folder = mkdtempSync(join(tmpdir(), "lockstep-full-"))
    const configFile = join(folder, "nats.conf")
    writeFileSync(configFile, config)
    await using server = await startServer({ configFile })
    await using log = await makeLog(server, { maxBytes: -1 })
    const append = appending(log)
    let answer = await append(Buffer.alloc(10_000))
    expect(answer).toEqual({ _tag: "Appended", seq: 1 })
    for (let times = 0; times < 20 && answer._tag === "Appended"; times++)
      answer = await append(Buffer.alloc(10_000))
    expect(answer).toMatchObject({ _tag: "Refused", reason: "full", detail: expect.stringMatching(reason) })
    rmSync(folder, { recursive: true, force: true })
  })
})
