import { expect, it } from "vitest"
import { counter, Deployed } from "./deployed.ts"

const GOOD = counter()
/** The gate finds no fault, because no past call has such a key. */
const BAD = counter({
  add: 'while (context.key.startsWith("odd")); return (this.value += amount)',
}).replace("add(amount)", "add(amount, context)")

it("deploys and rolls back a release whose command loops, in a signed group and without an operator's skip", async () => {
  await using bank = new Deployed(GOOD)
  await bank.render({ partitions: 4, watchdogCpuMsMax: 1000 })
  bank.supervisor.start()
  await bank.succeed("apply")
  await using caller = await bank.caller()
  const outcomeOf = (key: string) => caller.add(key).catch(({ code }: { code: string }) => code)
  const endsOf = (replica: string) =>
    bank.supervisor.output[`replica-${replica}`]?.match(/"event":"stuck"/g)?.length ?? 0
  const keys = Array.from({ length: 12 }, (_, i) => `odd${i}`)
  expect(await caller.add("even")).toBe(1)

  // The temporary voter and r0 run the new build. r1 has stopped, and r2 runs the old one.
  const outcomes: Array<Promise<unknown>> = []
  bank.beforeRestart = async () => {
    if (bank.restarts.length !== 2) return
    await bank.supervisor.stop(`replica-${bank.restarts[1]}`)
    outcomes.push(outcomeOf("odd0"))
    await expect.poll(() => endsOf(bank.restarts[0] ?? ""), { timeout: 60_000 }).toBe(1)
  }
  const upgrade = bank.upgrade(BAD)
  // The second call comes while the temporary voter leaves.
  upgrade.child.stdout.on("data", (text: string) => {
    if (text.includes(`restart ${bank.restarts[2]}`)) outcomes.push(outcomeOf("odd1"))
  })
  const deployment = await upgrade.ended
  expect(deployment).toMatchObject({
    code: 0,
    stderr: expect.not.stringContaining("without the temporary voter"),
  })
  expect(await Promise.all(outcomes)).toEqual(["Stuck", "Stuck"])

  for (const key of keys) expect(await outcomeOf(key)).toBe("Stuck")
  expect(Math.max(...bank.restarts.map(endsOf))).toBeLessThanOrEqual(3)
  expect(await bank.succeed("status")).toMatch(
    /in partitions 0, 1, 2, 3, Counter.add is in quarantine for all/,
  )

  bank.beforeRestart = async () => {}
  const [, previous = ""] = /previous release was (\w+)/.exec(deployment.stderr) ?? []
  expect(await bank.upgrade(BAD, "--release", previous).ended).toMatchObject({ code: 0 })
  for (const key of keys) expect(await caller.add(key)).toBe(1)
  expect(await caller.add("even")).toBe(2)
}, 600_000)
