import { execFileSync } from "node:child_process"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { Command, Query, Replicated } from "@lockstep/actor"
import { startServer } from "@lockstep/nats"
import { stateMachine } from "@lockstep/replication"
import { expect, it, onTestFinished } from "vitest"
import { z } from "zod"
import { HostGroup } from "../../../test/groups/hosts.ts"

// The fixture is a log of release f919c28, without checkpoints. An older caller paid −500, a query created an
// actor, and payAndLog(10) ran three times under one idempotency key. The replicas had this state digest:
const STATE = "b8098dca96a8fd3afe7233ecf938c8e0eb2e6ad627750b40cccaec48cbe980dd"

@Replicated({ name: "second/Wallet", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Wallet {
  cents = 100

  @Command({ args: [z.int().positive()] })
  pay(cents: number): number {
    return (this.cents -= cents)
  }

  @Command()
  payAndLog(cents: number): void {
    this.cents -= cents
    Date.now()
  }

  @Query()
  balance(): number {
    return this.cents
  }
}

it("replays an earlier release's log with that release's semantics, and switches once the build is declared", async () => {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-semantics-"))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  execFileSync("tar", ["-xzf", join(import.meta.dirname, "formats/semantics-2.tar.gz"), "-C", folder])
  await using server = await startServer({ storeDir: join(folder, "log") })
  await using group = await HostGroup.start([Wallet], { server, hosting: { determinism: "guarded" } })
  expect(group.host("r0").status[0]?.stateDigest()).toBe(STATE)
  await expect.poll(() => group.host("r0").status[0]?.build, { timeout: 60_000 }).toBeDefined()
  await using client = await group.connect()
  const wallet = client.actor(Wallet, "a", { idempotencyKey: "today" })
  for (let i = 0; i < 3; i++) await expect(wallet.payAndLog(10)).rejects.toThrow("Nondeterminism")
  expect(await wallet.balance()).toBe(560)
})
