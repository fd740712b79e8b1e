import { createHash } from "node:crypto"
import { GroupName, Partition } from "@lockstep/core"
import { type Connection, describeGroup, openConnection, openLogTail } from "@lockstep/nats"
import { STATE_MACHINE_ENTRIES } from "@lockstep/replication"
import { type ActorContext, Command, connect, host, Replicated, stateMachine } from "lockstep"
import { createGroup, splitGroup } from "lockstep/admin"
import { expect, it } from "vitest"
import { REPLICAS, startClosed } from "../../framework/cli/test/closed.ts"
import { caughtUp } from "../groups/hosts.ts"

@Replicated({ name: "Gifts", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Gifts {
  @Command()
  issue(context: ActorContext): { readonly code: string; readonly seq: number } {
    return { code: context.uuid(), seq: context.seq }
  }
}

const KEYS = Array.from({ length: 12 }, (_, i) => `k${i}`)

it("keys a signed group's first UUID, and those after a split and a restart, with one secret", async () => {
  await using stack = new AsyncDisposableStack()
  const { as, project } = stack.use(await startClosed({ partitions: 2 }))
  const log = { copies: 1, maxBytes: 2 ** 26, maxEntryBytes: 2 ** 20 } as const
  await createGroup({ ...as("operator"), replicas: REPLICAS, log, environment: "development", signed: true })
  const client = stack.use(await connect({ ...as("caller-shop"), limits: { deadlineMs: 60_000 } }))
  const early = client.actor(Gifts, "early").issue()
  const start = () =>
    Promise.all(
      REPLICAS.map((replica) =>
        host({ ...as(`replica-${replica}`), replica, actors: [Gifts], dataDir: project.path(replica) }),
      ),
    )
  let hosts = await start()
  const stop = async (): Promise<void> =>
    void (await Promise.all(hosts.map((one) => one.drain({ deadlineMs: 100 }))))
  stack.defer(stop)
  const issued = [await early]
  const operator = stack.use(await openConnection(as("operator")))
  const secret = await firstSecretOf(operator)
  await caughtUp(hosts)
  await splitGroup({ ...as("operator"), partitions: 2 })
  await stop()
  hosts = await start()
  for (const key of KEYS) issued.push(await client.actor(Gifts, key).issue())
  const { logIds } = await describeGroup(operator, GroupName("main"))
  const logs = issued.map(({ code, seq }) =>
    logIds.findIndex((id) => code.startsWith(firstDigitsOf(secret, `${id}/${seq}/0`))),
  )
  expect(new Set(logs)).toEqual(new Set([0, 1]))
})

/** Reads the first partition's log, as only operators and replicas may. */
async function firstSecretOf(connection: Connection): Promise<string> {
  const { promise, resolve } = Promise.withResolvers<string>()
  const tail = openLogTail(
    connection,
    { group: GroupName("main"), partition: Partition(0), from: () => 1 },
    {
      onLogInfo: () => undefined,
      onUnavailable: () => undefined, // the tail retries
      onEntries(entries) {
        for (const envelope of entries.map((entry) => STATE_MACHINE_ENTRIES.read(entry)))
          if (envelope?._tag === "Secret") resolve(envelope.secret)
      },
    },
  )
  return await promise.finally(() => tail.close())
}

function firstDigitsOf(secret: string, seed: string): string {
  return createHash("shake256", { outputLength: 4 }).update(`${secret} 0 ${seed}`).digest("hex")
}
