import { execFileSync } from "node:child_process"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { primaryBackup, stateMachine } from "@lockstep/replication"
import { Command, Query, Replicated } from "@lockstep/actor"
import { startServer } from "@lockstep/nats"
import { splitGroup } from "lockstep/admin"
import { expect, it } from "vitest"
import { connect, host } from "../src/index.ts"
import { caughtUp } from "../../../test/groups/hosts.ts"

// Each fixture holds 33 deposits in each of two groups, with a checkpoint every ten. Release 8afef99 wrote
// `1.tar.gz` with one partition, and release 6819d252 wrote `0.1.0.tar.gz` with two.

abstract class Deposits {
  cents = 0n
  notes = new Map<string, bigint>()

  @Command()
  deposit(cents: bigint, note: string): bigint {
    this.notes.set(note, cents)
    return (this.cents += cents)
  }

  @Query()
  entries(): { cents: bigint; notes: Array<[string, bigint]> } {
    return { cents: this.cents, notes: [...this.notes] }
  }
}

@Replicated({ name: "first/Voted", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Voted extends Deposits {}

@Replicated({ name: "first/Primary", version: 1, mode: primaryBackup({ replication: "synchronous" }) })
class Primary extends Deposits {}

it.each([
  { fixture: "1.tar.gz", group: "voted", actor: Voted },
  { fixture: "1.tar.gz", group: "primary", actor: Primary },
  { fixture: "0.1.0.tar.gz", group: "voted", actor: Voted },
  { fixture: "0.1.0.tar.gz", group: "primary", actor: Primary },
])("opens and splits an earlier release's group: $group in $fixture", async ({ fixture, group, actor }) => {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-format-"))
  try {
    execFileSync("tar", ["-xzf", join(import.meta.dirname, "formats", fixture), "-C", folder])
    await using server = await startServer({ storeDir: join(folder, "log") })
    const start = () =>
      Promise.all(
        ["r0", "r1", "r2"].map((replica) =>
          host({
            servers: server.url,
            group,
            actors: [actor],
            replica,
            dataDir: join(folder, `${group}-${replica}`),
          }),
        ),
      )
    for (const deposited of [0n, 1n]) {
      const hosts = await start()
      await caughtUp(hosts)
      await using client = await connect({ servers: server.url, group })
      const first = client.actor(actor, "k1")
      const numbers = Array.from({ length: 11 }, (_, i) => 3 * i + 1)
      const { cents, notes } = await first.entries()
      expect(cents).toBe(176n + deposited)
      expect(notes.slice(0, 11)).toEqual(numbers.map((number) => [`note ${number} é`, BigInt(number)]))
      expect(await first.deposit(1n, "note of today")).toBe(177n + deposited)
      const readAll = () => Promise.all(["k0", "k1", "k2"].map((key) => client.actor(actor, key).entries()))
      const before = await readAll()
      await splitGroup({ servers: server.url, group, partitions: 4 })
      expect(await readAll()).toEqual(before)
      await Promise.all(hosts.map((running) => running.drain()))
    }
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
})
