import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import {
  type ActorClass,
  Command,
  connect,
  type Host,
  host,
  type HostEvent,
  Replicated,
  stateMachine,
} from "lockstep"
import { upgradeSchema } from "lockstep/admin"
import { type Server, startServer } from "lockstep/develop"
import { afterEach, beforeEach } from "vitest"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const names = ["r0", "r1", "r2"]

@Replicated({ name: "test/Tally", version: 1, mode })
export class Tally {
  count = 0

  @Command()
  add(amount: number): string {
    this.count += amount
    return `${this.count}`
  }
}

@Replicated({
  name: "test/Tally",
  version: 2,
  mode,
  migrations: { 1: ({ count }: { readonly count: number }) => ({ tenths: count * 10 }) },
})
export class TallyOfTenths {
  tenths = 0

  @Command()
  add(amount: number): string {
    this.tenths += amount
    return `${this.tenths} tenths`
  }
}

@Replicated({ name: "test/Clerk", version: 1, mode })
export class Clerk {
  @Command()
  greet(): string {
    return "hello"
  }
}

/**
 * Provides a fresh nats-server for each test of a file, and helpers that run replicas with a chosen build.
 */
export function upgrades() {
  let server: Server
  let dataDir: string
  const hosts: Array<Host> = []
  const events: Array<HostEvent & { readonly replica: string }> = []
  beforeEach(async () => {
    server = await startServer()
    dataDir = mkdtempSync(join(tmpdir(), "lockstep-upgrade-"))
    events.length = 0
  })
  afterEach(async () => {
    await stop()
    await server.stop()
    rmSync(dataDir, { recursive: true, force: true })
  })

  /** Starts replicas with this build. */
  async function start(
    actors: ReadonlyArray<ActorClass>,
    options: { readonly replicas?: ReadonlyArray<string>; readonly keep?: "nothing" } = {},
  ): Promise<void> {
    for (const replica of options.replicas ?? names)
      hosts.push(
        await host({
          servers: server.url,
          actors,
          replica,
          create: { replicas: names, partitions: 2, checkpointEveryBatches: 10 },
          ...(options.keep === undefined && { dataDir: join(dataDir, replica) }),
          onEvent: (event) => void events.push({ ...event, replica }),
        }),
      )
  }

  async function stop(): Promise<void> {
    for (const running of hosts.splice(0)) await running.drain()
  }

  function upgrade(actors: ReadonlyArray<ActorClass>, deadlineMs = 20_000) {
    return upgradeSchema({ servers: server.url, actors, deadlineMs })
  }

  /** Adds 1 to actors in both partitions, and returns the distinct results. */
  async function add(build: ActorClass<{ add(amount: number): string }>): Promise<ReadonlyArray<string>> {
    await using client = await connect({ servers: server.url })
    const answers: Array<string> = []
    for (let i = 0; i < 6; i++) answers.push(await client.actor(build, `t${i}`).add(1))
    return [...new Set(answers)]
  }

  return { servers: () => server.url, hosts, events, start, stop, upgrade, add }
}
