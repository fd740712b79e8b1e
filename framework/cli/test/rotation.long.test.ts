import { readFileSync, rmSync } from "node:fs"
import { openConnection } from "@lockstep/nats"
import { describe, expect, it } from "vitest"
import { generateMissingKeys } from "../src/keys/keys.ts"
import { REPLICAS, startClosed } from "./closed.ts"
import { hostCounter } from "./hosted-counter.ts"

const PATIENT = { timeout: 30_000 }

describe("key rotation", { timeout: 120_000 }, () => {
  it("keeps the group up, and a replica that cannot read its new key names the file", async () => {
    await using closed = await startClosed()
    await using group = await hostCounter(closed.manifest)
    await using shop = await group.caller()
    expect(await shop.counter.add(1)).toBe(1)
    for (const rotate of REPLICAS) await closed.reload({ rotate })
    const file = closed.project.path("keys/replica-r0.key")
    const key = readFileSync(file)
    rmSync(file)
    for (const retire of REPLICAS) await closed.reload({ retire })
    await expect.poll(() => group.forbidden.join(), PATIENT).toContain(`Cannot read keyFile ${file} (ENOENT`)
    expect(await shop.counter.add(1)).toBe(2)
    closed.project.write("keys/replica-r0.key", readFileSync(closed.project.path("keys/replica-r1.key")))
    await expect.poll(() => group.forbidden.join(), PATIENT).toContain("no longer holds a key of replica-r0")
    // With r1 locked out, a quorum needs r0.
    closed.project.write("keys/replica-r0.key", key)
    await generateMissingKeys(closed.manifest, { rotate: "r1" })
    rmSync(closed.project.path("keys/replica-r1.key"))
    await closed.reload({ retire: "r1" })
    await expect.poll(() => group.forbidden.join(), PATIENT).toContain("replica-r1.key (ENOENT")
    await using patient = await group.caller({ limits: { deadlineMs: 30_000 } })
    expect(await patient.counter.add(1)).toBe(3)
  })

  it("tells a caller that its key was retired, until its file holds the new key", async () => {
    await using closed = await startClosed()
    await using group = await hostCounter(closed.manifest)
    const [current, keyFile] = [closed.project.path("keys/caller-shop.key"), closed.project.path("shop.key")]
    closed.project.write("shop.key", readFileSync(current))
    await using shop = await group.caller({ keyFile, limits: { deadlineMs: 3000 } })
    expect(await shop.counter.add(1)).toBe(1)
    await closed.reload({ rotate: "shop" })
    await closed.reload({ retire: "shop" })
    const add = (amount: number) => shop.counter.add(amount).catch((error: unknown) => error)
    const retired = expect.stringMatching(/do not know the key in \S+shop\.key .*: it was retired/)
    await expect.poll(() => add(0), PATIENT).toMatchObject({ message: retired })
    expect(await add(1)).toMatchObject({ name: "Forbidden", tookEffect: "no", message: retired })
    await expect(group.caller({ keyFile })).rejects.toMatchObject({ isRefused: true, message: retired })
    closed.project.write("shop.key", readFileSync(current))
    await expect.poll(() => add(1), PATIENT).toBe(2)
  })

  it("reconnects with the previous key while the new one is unknown to the servers, or unreadable", async () => {
    await using closed = await startClosed()
    const reports: Array<string> = []
    await using shop = await openConnection(closed.as("caller-shop"), (detail) => reports.push(detail))
    const reconnect = () =>
      new Promise<void>((resolve) => {
        shop.onReconnect(resolve)
        void shop.nats.reconnect()
      })
    await generateMissingKeys(closed.manifest, { rotate: "shop" })
    await reconnect()
    expect(reports).toEqual([])
    closed.project.write("keys/caller-shop.key", "")
    await reconnect()
    expect(reports).toEqual([expect.stringMatching(/caller-shop\.key is not a valid key.* still work\.$/)])
  })
})
