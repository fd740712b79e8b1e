import { findFreePorts, openConnection, readStreamInfo } from "@lockstep/nats"
import { expect, it } from "vitest"
import { request } from "../src/apply/servers.ts"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { STEP_DOWN_API } from "../src/keys/permissions.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Deployed, Load } from "./deployed.ts"
import { writeManifest } from "./supervisor.ts"

const PATIENT = { timeout: 60_000, interval: 20 }

it("spreads the logs and their leaders over added servers, although apply is killed, and fails no call", async () => {
  await using group = new Deployed()
  const { project, supervisor } = group
  const manifest = await group.render({ partitions: 2 })
  supervisor.start()
  await group.succeed("apply")
  await using caller = await group.caller()
  await using load = new Load(caller.add, 250)
  const holders = async () =>
    (await group.survey()).logs.map(({ copies }) => copies.map(({ server }) => server).toSorted())

  // Server ni is in the zone of n(i-3). The old servers only reload.
  const ports = await findFreePorts(4)
  const added = ["a", "b"].map((zone, i) => ({
    name: `N${3 + i}`,
    host: "localhost",
    zone,
    port: ports[i],
    routePort: ports[2 + i],
  }))
  await group.render({ ...manifest, log: { ...manifest.log, servers: [...manifest.log.servers, ...added] } })
  supervisor.reload()
  supervisor.start()
  using killed = project.start("apply")
  const requests = () => Object.values(supervisor.output).join().split("Requested move").length - 1
  await expect.poll(requests, PATIENT).toBeGreaterThan(0)
  killed.child.kill("SIGKILL")
  await group.succeed("apply")
  expect(requests()).toBe(2)
  const spread = await holders()
  expect(new Set(spread.flat()).size).toBe(5)
  for (const names of spread) expect(new Set(names.map((name) => Number(name[1]) % 3)).size).toBe(3)

  await electEverywhere(project.path("lockstep.yaml"), "n2")
  expect(await group.succeed("apply")).toMatch(/^move the leader of LOG_bank_0 from n2 to \w+\n$/)
  expect(await group.succeed("apply")).toBe("")
  await load[Symbol.asyncDispose]()
  expect(load.failures).toEqual([])

  await writeManifest(project, manifest)
  expect(await group.succeed("apply", "--dry-run")).toMatch(/^(move a copy .*\n){2}(remove server N\d\n){2}$/)
}, 300_000)

async function electEverywhere(manifestFile: string, preferred: string): Promise<void> {
  await using connection = await openConnection({
    ...operatorConnectionOptionsOf(readManifest(manifestFile)),
    name: "test",
  })
  for (const stream of ["LOG_bank_0", "LOG_bank_1"]) {
    const elect = async (): Promise<string | undefined> => {
      await request(connection, `${STEP_DOWN_API}.${stream}`, { placement: { preferred } })
      return (await readStreamInfo(connection, stream))?.cluster?.leader
    }
    await expect.poll(elect, { ...PATIENT, interval: 300 }).toBe(preferred)
  }
}
