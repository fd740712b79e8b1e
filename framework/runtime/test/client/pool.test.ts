import { ClientId, GroupName, initialRoster, Partition, ReplicaId } from "@lockstep/core"
import { type Connection, type GroupDescriptor, openConnection, startServer } from "@lockstep/nats"
import { afterAll, beforeAll, expect, it, vi } from "vitest"
import { ReplicaContractPoller } from "../../src/client/contract-watch.ts"
import { DESCRIPTION } from "../../src/control/questions.ts"
import { serve } from "../../src/control/serve.ts"
import { GroupWatch } from "../../src/dynamic/group-watch.ts"
import { replicaContractRequestSubject, voteSubject } from "../../src/transport/subjects.ts"

const stack = new AsyncDisposableStack()
let connection: Connection

beforeAll(async () => {
  const server = stack.use(await startServer())
  connection = stack.use(await openConnection({ servers: server.url, name: "test" }))
})
afterAll(() => stack.disposeAsync())

/** Serves the contracts and descriptions of the running replicas. A liar understates the quorum, and invents a version. */
function poolOf(
  name: string,
  rosters: ReadonlyArray<string>,
  running: string,
): { group: GroupDescriptor; asked: Set<string> } {
  const founders = rosters.map((roster) => roster.split(" ").map(ReplicaId))
  const [group, asked] = [GroupName(name), new Set<string>()]
  for (const replica of running.split(" ").map(ReplicaId)) {
    const isLiar = replica.startsWith("liar")
    const mode = {
      kind: "state-machine",
      quorum: isLiar ? 1 : 2,
      rules: { faults: 1, faultModel: "byzantine" },
      reads: [],
    }
    const classes = [{ name: "A", version: isLiar ? 9 : 1, mode, methods: [] }]
    const answer = Buffer.from(JSON.stringify({ format: 1, classes }))
    connection.subscribe(replicaContractRequestSubject(group, replica), (_, client) => {
      asked.add(replica)
      connection.publish(voteSubject(group, replica, ClientId(Buffer.from(client).toString())), answer)
    })
    serve(DESCRIPTION, { connection, group, replica }, () => answer)
  }
  const sizes = { entryBytesMax: 1, checkpointEveryBatches: 1, checkpointEveryBytes: 1 }
  const members = {
    replicas: [...new Set(founders.flat())],
    rosters: founders.map(initialRoster),
    placement: { voters: 3, founders },
  }
  return { asked, group: { group, partitions: rosters.length, logIds: rosters, ...members, ...sizes } }
}

it("believes no liars that are a majority of the pool, but alone in their rosters", async () => {
  const { group, asked } = poolOf("lied", ["a b liar0", "a b liar1", "a b liar2"], "a b liar0 liar1 liar2")
  const contracts = new ReplicaContractPoller(connection, group, ClientId("c"), () => undefined)
  await contracts.start()
  await expect.poll(() => asked.size).toBe(3)
  const partitions = [0, 1, 2].map(Partition)
  for (const partition of partitions) contracts.use(partition)
  await expect.poll(() => partitions.map((one) => contracts.quorumWithoutClass("A", one))).toEqual([2, 2, 2])
  const watch = new GroupWatch(connection, group)
  await watch.refresh()
  expect(watch.classes).toMatchObject([{ version: 1 }])
  for (const one of [contracts, watch]) one.close()
})

it.for([
  ["e f", true],
  ["a d", false],
] as const)("a dynamic client finds a roster that serves, if %s run: %s", async ([running, isServing]) => {
  const { group } = poolOf(`serves-${isServing}`, ["a b c", "d e f"], running)
  using _ = vi.spyOn(Math, "random").mockReturnValueOnce(0)
  const watch = new GroupWatch(connection, group)
  await watch.refresh()
  expect([watch.isServing, watch.classes.length > 0]).toEqual([isServing, isServing])
  watch.close()
})
