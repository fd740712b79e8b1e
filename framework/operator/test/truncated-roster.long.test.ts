import { Epoch, GroupName, Partition, ReplicaId } from "@lockstep/core"
import { openConnection, appendRosterChange } from "@lockstep/nats"
import { jetstreamManager } from "@nats-io/jetstream"
import { stateMachine } from "lockstep"
import { changeMembership } from "lockstep/admin"
import { expect, it, vi } from "vitest"
import { HostGroup } from "../../../test/groups/hosts.ts"
import { tallyOf } from "../../runtime/test/tally.ts"

vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 })
const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const Tally = tallyOf(mode)

it("a membership change succeeds after an unfinished one was truncated from the log", async () => {
  await using group = await HostGroup.start([Tally], {
    create: { checkpointEveryBatches: 5 },
    hosting: { truncateMarginEntries: 0 },
  })
  const servers = group.server.url
  await group.startAll(["r3", "r4"])
  await using client = await group.connect({ limits: { deadlineMs: 300 } })
  // The short deadline is for the calls that cannot be answered. On a busy machine, the others can miss it too.
  const answerOf = (call: Promise<unknown>): Promise<unknown> =>
    call.catch((error) =>
      /^(NoQuorum|Overloaded|OutcomeUnknown)$/.test(error.name)
        ? answerOf(client.retry(error))
        : Promise.reject(error),
    )
  await answerOf(client.actor(Tally, "t").add(1))
  // Simulate an operator that dies after appending the roster, before copying it to the log's metadata.
  await using connection = await openConnection({ servers, name: "an operator who dies" })
  const log = { group: GroupName("main"), partition: Partition(0) }
  const voters = ["r0", "r1", "r3"].map(ReplicaId)
  const stated = await appendRosterChange(connection, log, { epoch: Epoch(2), voters, standbys: [] })
  const seq = stated._tag === "Appended" ? stated.seq : 0
  // The calls are executed, but the client cannot count their votes.
  while ((group.host("r0").status[0]?.durable ?? 0) <= seq)
    await client
      .actor(Tally, "t")
      .add(1)
      .catch(() => undefined)
  const { streams } = await jetstreamManager(connection.nats)
  const firstSeq = async () => (await streams.info("LOG_main_0")).state.first_seq
  await expect.poll(firstSeq, { timeout: 60_000 }).toBeGreaterThan(seq)
  const { rosters } = await changeMembership({ servers, mode, voters: ["r0", "r1", "r4"] })
  expect(rosters[0]?.voters).toEqual(["r0", "r1", "r4"])
  await expect
    .poll(() => group.hosts.map(({ status }) => status[0]?.role), { timeout: 60_000 })
    .toEqual(["voter", "voter", "unlisted", "unlisted", "voter"])
  expect(await answerOf(client.actor(Tally, "u").add(1))).toBe(1)
})
