import { join } from "node:path"
import { Command, Replicated } from "@lockstep/actor"
import { startServer } from "@lockstep/nats"
import { primaryBackup, stateMachine } from "@lockstep/replication"
import { connect, host } from "@lockstep/runtime"
import { fsyncPath } from "../../src/storage/synced.ts"

// Test program that counts in a checkpointed class and in a journaled class, restarts everything, and counts again.

@Replicated({ name: "Voted", version: 1, mode: stateMachine({ faults: 0, faultModel: "crash" }) })
class Voted {
  value = 0

  @Command()
  add(): number {
    return ++this.value
  }
}

@Replicated({ name: "Journaled", version: 1, mode: primaryBackup({ replication: "synchronous" }) })
class Journaled {
  value = 0

  @Command()
  add(): number {
    return ++this.value
  }
}

const folder = process.argv.at(2) ?? ""
const replicas = ["r0", "r1", "r2"]
await using server = await startServer()
const options = { servers: server.url, actors: [Voted, Journaled], accept: ["single-copy-log" as const] }
const create = { replicas, log: { copies: 1 as const }, checkpointEveryBatches: 1 }
for (const _ of ["first", "restarted"]) {
  await using stack = new AsyncDisposableStack()
  const starting = replicas.map((replica) =>
    host({ ...options, replica, create, dataDir: join(folder, replica) }),
  )
  for (const running of await Promise.all(starting)) stack.use(running)
  await using client = await connect({ servers: server.url })
  process.stdout.write(
    `${await client.actor(Voted, "a").add()} ${await client.actor(Journaled, "a").add()}\n`,
  )
}
fsyncPath(join(folder, "r0/main-0-r0.sqlite"))
