import { pathToFileURL } from "node:url"
import { type ActorClass, connect } from "lockstep"
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest"
import { connectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Deployed, Load } from "./deployed.ts"

const MODES = {
  bank: 'stateMachine({ faults: 1, faultModel: "byzantine" })',
  stock: 'primaryBackup({ replication: "synchronous" })',
  likes: "multiMaster({ conflicts: lastWriteWins() })",
  carts: "leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() })",
}
const GROUPS = Object.keys(MODES)

/** Returns the source of `actors.js`, with one counter class in each group, and a coupon class in some. */
function source({
  amount = "amount",
  version = "version: 1",
  modes = MODES,
  hasCoupons = false,
} = {}): string {
  const coupons = (hasCoupons ? Object.entries(MODES) : []).map(
    ([group, mode]) => `
class ${group}Coupon {
  uses = 0
  use() { this.uses++ }
  close(context) { context.delete() }
}
for (const name of ["use", "close"]) Command()(${group}Coupon.prototype, name, Object.getOwnPropertyDescriptor(${group}Coupon.prototype, name))
Replicated({ name: "${group}Coupon", group: "${group}", version: 1, mode: ${mode} })(${group}Coupon)
actors.push(${group}Coupon)`,
  )
  const classes = Object.entries(modes).map(
    ([group, mode]) => `
class ${group} {
  value = 0
  add(amount) { return (this.value += ${amount}) }
}
Command()(${group}.prototype, "add", Object.getOwnPropertyDescriptor(${group}.prototype, "add"))
Replicated({ name: "${group}", group: "${group}", ${group === "bank" ? version : "version: 1"}, mode: ${mode} })(${group})`,
  )
  return `import { Command, lastWriteWins, leaderless, multiMaster, primaryBackup, Replicated, stateMachine } from "lockstep"
${classes.join("\n")}
export const actors = [${Object.keys(modes).join(", ")}]
${coupons.join("\n")}
`
}

describe("a project with a group of each mode, under load", { timeout: 480_000 }, () => {
  const deployed = new Deployed(source())
  const { project, supervisor } = deployed
  const resources = new AsyncDisposableStack()
  const loads: Array<Load> = []
  const voters = async () => (await deployed.survey()).rosters.map((roster) => roster.voters.join())
  const releases = async () => new Set((await deployed.survey()).replicas.map(({ release }) => release))
  let first: string | undefined
  let login: ReturnType<typeof connectionOptionsOf>

  /** Waits until every group has answered more calls than can have been in flight. */
  async function expectCallsToSucceed(): Promise<void> {
    const wanted = loads.map(({ calls }) => calls + 12)
    const waiting = () => GROUPS.filter((_, index) => (loads[index]?.calls ?? 0) < (wanted[index] ?? 0))
    await vi.waitFor(() => expect(waiting()).toEqual([]), { timeout: 60_000 })
    const failed = loads.flatMap(({ failures }, index) =>
      failures.map((one) => `${GROUPS[index]}: ${String(one)}`),
    )
    expect.soft(failed).toEqual([]) // soft, so that a replica that is held back still restarts
  }

  beforeAll(async () => {
    resources.use(deployed)
    await deployed.render({ groups: { bank: { partitions: 2 } } })
    supervisor.start()
    await deployed.succeed("apply")
    const { actors }: { actors: Array<ActorClass & (new () => { add(amount: number): number })> } =
      await import(pathToFileURL(project.path("old/actors.js")).href)
    login = connectionOptionsOf(readManifest(project.path("lockstep.yaml")), "caller-shop")
    const client = resources.use(await connect({ ...login, group: "bank", limits: { deadlineMs: 120_000 } }))
    for (const actor of actors)
      loads.push(resources.use(new Load((key) => client.actor(actor, key).add(1), 300)))
    first = [...(await releases())][0]
  }, 240_000)
  afterAll(() => resources.disposeAsync(), 180_000)

  it("does not run a refused build after a restart", async () => {
    await expectCallsToSucceed()
    expect(await deployed.upgrade(source({ amount: "2 * amount" }), "--watch", "1").ended).toMatchObject({
      code: 3,
      stderr: expect.stringContaining("bank: the new build returned a different result"),
    })
    await supervisor.stop("replica-r0")
    supervisor.start("replica-r0")
    await expect.poll(releases, { timeout: 60_000 }).toEqual(new Set([first]))
    expect(await voters()).toEqual(["r0,r1,r2", "r0,r1,r2"])
  })

  it("answers calls in every group while each replica is down, and restarts it once", async ({
    annotate,
  }) => {
    deployed.beforeRestart = async (replica) => {
      await supervisor.stop(`replica-${replica}`)
      await expectCallsToSucceed()
    }
    for (const load of loads) load.longestMs = 0
    const modes = { ...MODES, later: MODES.bank }
    const next = source({ amount: "1 * amount", modes, hasCoupons: true })
    project.write("actors.js", next)
    await deployed.succeed("render", "systemd")
    supervisor.reload()
    using upgrade = deployed.upgrade(next)
    const { code, stdout, stderr } = await upgrade.ended
    expect({ code, stderr }).toEqual({ code: 0, stderr: expect.stringContaining("Group later is new") })
    expect(stdout.match(/^\w+(?= runs build)/gm)).toEqual(GROUPS)
    expect(deployed.restarts.toSorted()).toEqual(["r0", "r1", "r2"])
    expect(await voters()).toEqual(["r0,r1,r2", "r0,r1,r2"])
    await expectCallsToSucceed()
    await annotate(loads.map((load, i) => `${GROUPS[i]} ${Math.round(load.longestMs)} ms`).join(", "))
    expect(await deployed.succeed("apply")).toContain("create group later")
  })

  it("refuses to roll back an added class until its actors are deleted", async () => {
    const module: { actors: Array<ActorClass & (new () => { use(): void; close(): void })> } = await import(
      `${pathToFileURL(project.path("actors.js")).href}?coupons`
    )
    const Coupon = module.actors.find(({ name }) => name === "bankCoupon")! // see `source`
    await using client = await connect({ ...login, group: "bank", limits: { deadlineMs: 120_000 } })
    for (const key of "abc") await client.actor(Coupon, key).use()
    expect(await deployed.upgrade(source(), "--release", first ?? "").ended).toMatchObject({
      code: 3,
      stderr: expect.stringContaining(
        "removes the class bankCoupon, but group bank still has 3 actors of it",
      ),
    })
    for await (const key of client.keys(Coupon)) await client.actor(Coupon, key).close()
  })

  it("keeps serving if the command is killed, and cleans up when a rollback is repeated", async () => {
    const rollback = ["--release", first ?? ""]
    deployed.restarts.length = 0
    using killed = deployed.upgrade(source(), ...rollback)
    deployed.beforeRestart = async () => {
      if (deployed.restarts.length < 2) return
      killed.child.kill("SIGKILL")
      await new Promise(() => {}) // the second replica never restarts
    }
    expect(await killed.ended).toMatchObject({ code: null })
    await expectCallsToSucceed()
    expect((await project.run("status")).stdout).toContain(
      "surge does not respond: if an interrupted upgrade left this temporary voter",
    )
    deployed.beforeRestart = async () => {}
    const { code, stderr } = await deployed.upgrade("not a module", ...rollback).ended
    expect(code, `lockstep upgrade\n${stderr}`).toBe(0)
    expect([await releases(), await voters()]).toEqual([new Set([first]), ["r0,r1,r2", "r0,r1,r2"]])
    await expectCallsToSucceed()
  })

  it("outlives a failed restart for as long as calls depend on its temporary voter", async () => {
    const migrated = source({ version: "version: 2, migrations: { 1: (state) => state }" })
    const onlyOnce = "mkdir restarted && echo activate {replica} {release}"
    deployed.restarts.length = 0
    using upgrade = deployed.upgrade(migrated, "--watch", "1", "--restart", onlyOnce)
    await expect.poll(() => upgrade.output.stderr, { timeout: 120_000 }).toContain("Calls now depend on")
    await expectCallsToSucceed()
    const { replicas } = await deployed.survey()
    const { release = "" } = replicas.find(({ replica }) => replica === "surge") ?? {}
    await supervisor.activate(deployed.restarts[0] === "r0" ? "r1" : "r0", release)
    expect(await upgrade.ended).toMatchObject({
      code: 4,
      stderr: expect.stringContaining("is serving calls"),
    })
    expect(await voters()).toEqual(["r0,r1,r2", "r0,r1,r2"])
    await expectCallsToSucceed()
  })
})
