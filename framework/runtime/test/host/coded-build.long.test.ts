import { rmSync } from "node:fs"
import { Command, erasureCoded, Replicated, stateMachine } from "lockstep"
import { upgradeSchema } from "lockstep/admin"
import { expect, it, vi } from "vitest"
import { caughtUp, HostGroup } from "../../../../test/groups/hosts.ts"

const checkpoints = erasureCoded({ data: 2, parity: 1 })
const mode = stateMachine({ faults: 1, faultModel: "byzantine", checkpoints })

function accountWith(fee: number, version = 1) {
  @Replicated({ name: "Account", version, mode, migrations: version === 1 ? {} : { 1: (old) => old } })
  class Account {
    cents = 100

    @Command()
    pay(): number {
      return (this.cents -= 10 + fee)
    }
  }
  return { actors: [Account], build: `fee ${fee}`, Account }
}

async function expectToWait(group: HostGroup, replica: string, code: ReturnType<typeof accountWith>) {
  const host = await group.start(replica, code)
  const reason = /erasure-coded checkpoints.*upgradeSchema\(\)/
  await vi.waitFor(() => expect(host.status[0]?.waits).toMatch(reason), { timeout: 60_000 })
  expect(host.caughtUp).toBe(false)
}

it("an erasure-coded group in production takes other code only at a cutover", async () => {
  const [old, changed, next] = [accountWith(1), accountWith(5), accountWith(5, 2)]
  const hosting = { environment: "production", accept: ["single-copy-log"], build: old.build } as const
  await using group = await HostGroup.start(old.actors, { hosting })
  await using client = await group.connect()
  expect(await client.actor(old.Account, "ada").pay()).toBe(89)

  await group.stopAll()
  await expectToWait(group, "r0", changed)
  await group.stopAll()
  for (const replica of group.names) {
    rmSync(group.dataDir(replica), { recursive: true })
    await expectToWait(group, replica, changed)
  }
  await group.stopAll()
  await group.startAll()
  expect(await client.actor(old.Account, "ada").pay()).toBe(78)

  await upgradeSchema({ servers: group.server.url, actors: next.actors })
  await group.stopAll()
  for (const replica of group.names) await group.start(replica, next)
  await caughtUp(group.hosts)
  await using later = await group.connect()
  expect(await later.actor(next.Account, "ada").pay()).toBe(63)

  await group.stop("r0")
  await expectToWait(group, "r0", accountWith(9, 2))
}, 180_000)
