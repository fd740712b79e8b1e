import { expect, it } from "vitest"
import { counter, Deployed, Load } from "./deployed.ts"
import { writeManifest } from "./supervisor.ts"

it("creates a leaderless group, upgrades it, and removes a replica under load", async () => {
  const mode = "leaderless({ n: 2, r: 2, w: 2, conflicts: lastWriteWins() })"
  await using group = new Deployed(counter({ mode }))
  const manifest = await group.render()
  group.supervisor.start()
  await group.succeed("apply")
  using misreading = group.upgrade(counter({ mode, fields: "value = 1" }), "--watch", "0")
  expect(await misreading.ended).toMatchObject({
    code: 3,
    stderr: expect.stringMatching(/Counter.*`value` has a different default value.*new name/),
  })
  expect(group.restarts).toEqual([])
  using upgrade = group.upgrade(counter({ mode, add: "return (this.value += 1 * amount)" }))
  expect(await upgrade.ended).toMatchObject({ code: 0 })
  await using caller = await group.caller()
  await using load = new Load(caller.add)
  await load.round()
  await writeManifest(group.project, { ...manifest, replicas: manifest.replicas.slice(0, 2) })
  expect(await group.succeed("apply")).toBe("change the voters: remove r2\n")
  await group.supervisor.stop("replica-r2")
  await load.round()
  expect(load.failures).toEqual([])
})

it("creates a multi-master group, upgrades it, and replaces a lost site", async () => {
  const mode = "multiMaster({ conflicts: lastWriteWins() })"
  await using group = new Deployed(counter({ mode }))
  const manifest = await group.render()
  group.supervisor.start()
  await group.succeed("apply")
  await using caller = await group.caller()
  await caller.add("ada")
  using misreading = group.upgrade(counter({ mode, fields: "total = 0" }), "--watch", "0")
  expect(await misreading.ended).toMatchObject({
    code: 3,
    stderr: expect.stringMatching(/Counter.*removes `value`.*keep both the old and the new field/),
  })
  expect(group.restarts).toEqual([])
  using upgrade = group.upgrade(counter({ mode, add: "return (this.value += 1 * amount)" }))
  expect(await upgrade.ended).toMatchObject({ code: 0 })
  expect(await caller.add("ada")).toBe(2)
  await group.supervisor.stop("replica-r2", "SIGKILL")
  const replicas = manifest.replicas.map((one) => (one.name === "r2" ? { ...one, name: "r3" } : one))
  await group.render({ ...manifest, replicas })
  group.supervisor.reload()
  group.supervisor.start("replica-r3")
  expect(await group.succeed("apply")).toBe("change the voters: add r3, remove r2\n")
  // The caller knows only the old roster, and only the new site is left to serve its session.
  await Promise.all(["replica-r0", "replica-r1"].map((unit) => group.supervisor.stop(unit)))
  expect(await caller.add("ada")).toBe(3)
})
