import { rmSync } from "node:fs"
import { join } from "node:path"
import type { Migrations } from "@lockstep/actor"
import type { ReplicationMode } from "@lockstep/replication"
import { Command, LWWRegister, ORMap, PNCounter, Query, Replicated, type ValueClass } from "lockstep"
import { caughtUp, type HostGroup } from "../groups/hosts.ts"

type Fields = Record<string, unknown>

/** Returns a build of the `Account` class with the given fields. */
export function accountIn(
  mode: ReplicationMode,
  fields: () => Fields,
  versions: {
    readonly version: number
    readonly migrations?: Migrations
    readonly values?: ReadonlyArray<ValueClass>
  } = { version: 1 },
) {
  @Replicated({ name: "Account", mode, ...versions })
  class Account {
    constructor() {
      Object.assign(this, fields())
    }

    @Command()
    add(field: string, amount: number): void {
      const value = leafOf(this, field)
      if (value instanceof PNCounter) value.add(amount)
      else Object.assign(this, { [field]: Number(value) + amount })
    }

    @Query()
    read(field: string): unknown {
      const value = leafOf(this, field)
      return value instanceof PNCounter || value instanceof LWWRegister ? value.value : value
    }
  }
  return Account
}

function leafOf(actor: object, field: string): unknown {
  const value: unknown = Reflect.get(actor, field)
  return value instanceof ORMap ? value.at("key") : value
}

/** Deploys the build by a rolling restart. */
export async function deploy(group: HostGroup, build: ReturnType<typeof accountIn>): Promise<void> {
  for (const replica of group.names) {
    await group.stop(replica)
    await group.start(replica, { actors: [build] })
    await caughtUp(group.hosts)
  }
}

/** Stops the group and deletes its shape history, to mimic data from releases that kept none. */
export async function forgetShapes(group: HostGroup): Promise<void> {
  await group.stopAll()
  for (const replica of group.names)
    rmSync(join(group.dataDir(replica), `main-${replica}.shapes`), { force: true })
}
