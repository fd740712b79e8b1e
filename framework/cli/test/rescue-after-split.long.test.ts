import { Command, Replicated } from "@lockstep/actor"
import { openConnection, startServer, updateStream } from "@lockstep/nats"
import { createGroup, splitGroup } from "@lockstep/operator"
import { collectGroupStatus, votingPartitionsOf } from "@lockstep/operator/readers"
import { stateMachine } from "@lockstep/replication"
import { expect, it } from "vitest"
import { HostGroup } from "../../../test/groups/hosts.ts"
import { findErasures, lineOf } from "../src/rescue/rescue.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "Old", version: 1, mode })
class Account {
  balance = 0
  months: Array<string> = []

  @Command()
  close(cents: number): void {
    this.balance += cents
    this.months[3] = "closed"
  }
}

it("rebuilds an erased actor that a split has moved, and one that has stayed", async () => {
  await using server = await startServer()
  const [servers, create] = [server.url, { checkpointEveryBatches: 1 }]
  await createGroup({
    ...create,
    servers,
    replicas: ["r0", "r1", "r2"],
    log: { copies: 1, maxEntryBytes: 65_536, maxBytes: 64 * 1024 ** 2 },
    environment: "development",
  })
  await using connection = await openConnection({ servers, name: "test" })
  await updateStream(connection, "LOG_main_0", (config) => ({
    ...config,
    metadata: { ...config.metadata, "lockstep.semantics": "3" },
  }))
  // The log keeps these rules while its voters disagree on a build.
  let isMixed = true
  const hosting = (replica: string) => ({ determinism: "guarded", build: isMixed ? replica : "r0" }) as const
  await using group = await HostGroup.start([Account], { server, create, hosting })
  await using client = await group.connect()
  for (const key of ["bob", "cy"]) await client.actor(Account, key).close(key.length)
  isMixed = false
  await group.stopAll()
  await group.startAll()
  await expect
    .poll(() => group.hosts.map(({ status }) => status[0]?.semantics), { timeout: 60_000 })
    .toEqual([5, 5, 5])
  await splitGroup({ servers, partitions: 2 })

  const survey = await collectGroupStatus(connection, { group: "main", patienceMs: 60_000 })
  const found = await findErasures(votingPartitionsOf({ connection, mode, survey }), [Account], undefined)
  const balances = Array.from(found, ([name, one]) => [name, one && JSON.parse(lineOf(one)).state.balance])
  expect(Object.fromEntries(balances)).toEqual({ 'Old "bob"': 3, 'Old "cy"': 2 })
}, 180_000)
