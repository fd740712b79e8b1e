import { execFileSync } from "node:child_process"
import { appendFileSync, mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { Command, Replicated } from "@lockstep/actor"
import { GroupName } from "@lockstep/core"
import { describeGroup, openConnection, startServer } from "@lockstep/nats"
import { votingPartitionsOf } from "@lockstep/operator/earlier"
import { collectGroupStatus } from "@lockstep/operator/readers"
import { stateMachine } from "@lockstep/replication"
import { host } from "@lockstep/runtime"
import { expect, it } from "vitest"
import { caughtUp } from "../../../test/groups/hosts.ts"
import { findErasures, lineOf } from "../src/earlier/rescue.ts"
import { RescueSources } from "../src/earlier/rescue-sources.ts"

// Replicas of Lockstep 0.2.0 wrote the fixture. They executed close(0, 100) and close(3, 20), and a checkpoint then erased
// the actor, because of the hole in its array. Lockstep 0.3.0 recorded the group meanwhile. The log was truncated later.

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "Account", version: 1, mode })
class Account {
  balance = 0
  months: Array<string> = []

  @Command()
  close(month: number, cents: number): void {
    this.balance += cents
    this.months[month] = "closed"
  }
}

it("rebuilds an actor whose only copy is a recording of 0.3.0, even if its last frame is torn", async () => {
  await using stack = new AsyncDisposableStack()
  const folder = stack.adopt(mkdtempSync(join(tmpdir(), "lockstep-format-")), (path) =>
    rmSync(path, { recursive: true }),
  )
  execFileSync("tar", ["-xzf", join(import.meta.dirname, "formats/recording.tar.gz"), "-C", folder])
  const servers = stack.use(await startServer({ storeDir: join(folder, "log") })).url
  const hosts = await Promise.all(
    ["r0", "r1", "r2"].map((replica) =>
      host({ servers, actors: [Account], replica, dataDir: join(folder, replica), determinism: "guarded" }),
    ),
  )
  for (const one of hosts) stack.use(one)
  await caughtUp(hosts)
  const connection = stack.use(await openConnection({ servers, name: "test" }))
  const rescue = async (...from: ReadonlyArray<string>) => {
    const survey = await collectGroupStatus(connection, { group: "main", patienceMs: 60_000 })
    const sources = new RescueSources(from, await describeGroup(connection, GroupName("main")))
    const found = await findErasures(votingPartitionsOf({ connection, mode, survey }), [Account], sources)
    return Array.from(found, ([name, erasure]) => [
      name,
      erasure && JSON.parse(lineOf(erasure)).state.balance,
    ])
  }

  expect(await rescue()).toEqual([['Account "ada"', undefined]])
  expect(await rescue(join(folder, "recording"))).toEqual([['Account "ada"', 120]])
  appendFileSync(join(folder, "recording/main-0.log-1"), Buffer.from([0, 0, 1]))
  expect(await rescue(join(folder, "recording"))).toEqual([['Account "ada"', 120]])
}, 120_000)
