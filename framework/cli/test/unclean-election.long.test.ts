import { expect, it } from "vitest"
import { counter, Deployed } from "./deployed.ts"

const KEYS = ["a", "b", "c", "d", "e", "f"]
const replicasOf = (...numbers: Array<number>) =>
  numbers.map((i) => ({ name: `r${i}`, host: `127.0.0.${i + 1}`, zone: "abc"[i % 3] }))

it("apply replaces the last in-sync replica of a signed, placed group only with --accept-loss", async () => {
  await using bank = new Deployed(counter({ mode: 'primaryBackup({ replication: "asynchronous" })' }))
  const { project, supervisor } = bank
  const manifest = await bank.render({ voters: 3, partitions: 2, replicas: replicasOf(0, 1, 2) })
  supervisor.start()
  await bank.succeed("apply")
  await using caller = await bank.caller()
  const addAll = () => Promise.all(KEYS.map(caller.add))
  const partitions = async () => (await bank.survey()).replicas.flatMap((report) => report.partitions)
  const lags = async () => (await partitions()).flatMap(({ term }) => Object.values(term?.lag ?? {}))
  await addAll()
  await supervisor.stop("replica-r1")
  await addAll()
  await expect.poll(lags, { timeout: 90_000 }).toEqual([0, 0])
  await supervisor.stop("replica-r2")
  expect(await addAll()).toEqual(KEYS.map(() => 3))
  await supervisor.stop("replica-r0", "SIGKILL")

  await bank.render({ ...manifest, replicas: replicasOf(1, 2, 3) })
  supervisor.reload()
  supervisor.start("replica-r1", "replica-r2", "replica-r3")
  const offers = async () => (await partitions()).flatMap(({ term }) => term?.offer ?? [])
  await expect.poll(offers, { timeout: 90_000 }).toHaveLength(4)
  const refused = await project.run("apply")
  expect(refused.code).not.toBe(0)
  expect(refused.stderr).toMatch(/Nothing was changed[^]*elect r2 in partition 1[^]*--accept-loss/)

  expect(await bank.succeed("apply", "--accept-loss")).toMatch(
    /elect r2 in partition 0, and give up at most \d+/,
  )
  expect(await addAll()).toEqual(KEYS.map(() => 3))
  const { rosters } = await bank.survey()
  expect(rosters.map(({ voters }) => voters.toSorted().join())).toEqual(["r1,r2,r3", "r1,r2,r3"])
}, 300_000)
