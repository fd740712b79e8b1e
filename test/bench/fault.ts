import { setTimeout as sleep } from "node:timers/promises"
import { GroupName, Partition } from "@lockstep/core"
import { streamName } from "@lockstep/nats"
import type { Client } from "lockstep"
import type { BenchGroup } from "./group.ts"
import { LyingCounter } from "./liar.ts"
import type { LogServers } from "./log-servers.ts"

/** A fault to inject, and the number of log copies that it needs. */
export interface Fault {
  readonly name: string
  readonly copies: 1 | 3
  /** Injects the fault for at least `forMs`. Resolves when the group has recovered. */
  readonly strike: (site: Site, forMs: number) => Promise<void>
}

/** A group of three replicas, its servers and a client. */
export interface Site {
  readonly group: BenchGroup
  readonly log: LogServers
  readonly client: Client
}

/** The replica that gets the fault. */
const FAULTY_REPLICA = "r0"

export const FAULTS: ReadonlyArray<Fault> = [
  {
    name: "a replica is killed",
    copies: 1,
    async strike({ group }, forMs) {
      await group.replica(FAULTY_REPLICA).kill()
      await sleep(forMs)
      await group.replica(FAULTY_REPLICA).start()
    },
  },
  {
    name: "a replica is paused",
    copies: 1,
    async strike({ group }, forMs) {
      group.replica(FAULTY_REPLICA).pause()
      await sleep(forMs)
      group.replica(FAULTY_REPLICA).resume()
      await group.settled()
    },
  },
  {
    name: "a replica lies",
    copies: 1,
    async strike({ group, client }, forMs) {
      const witness = client.actor(LyingCounter, "the one that is told")
      const dissents = (): number =>
        [...client.counts.dissents.values()].reduce((sum, votes) => sum + votes, 0)
      const before = dissents()
      await witness.liesIn(group.replica(FAULTY_REPLICA).pid)
      await sleep(forMs)
      await witness.liesIn(0)
      if (dissents() === before)
        throw new Error(`${FAULTY_REPLICA} was set to return wrong results, but no dissent was counted.`)
      // An outvoted replica has halted or is rejoining, so replace it.
      await group.restart(FAULTY_REPLICA, { store: "emptied" })
    },
  },
  {
    name: "the log's leader is killed",
    copies: 3,
    async strike({ group, log, client }, forMs) {
      const leader = await log.leader(LOG)
      await leader.kill("SIGKILL")
      await sleep(forMs)
      await leader.restart()
      const witness = client.actor(LyingCounter, "the one that is asked")
      while (!(await isAnswered(() => witness.add(0))));
      await group.settled()
    },
  },
]

const LOG = streamName(GroupName("main"), Partition(0))

async function isAnswered(call: () => Promise<unknown>): Promise<boolean> {
  try {
    await call()
    return true
  } catch {
    return false
  }
}
