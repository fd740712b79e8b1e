import { expect, it } from "vitest"
import { counterFiles, LONG_POLL, startDev } from "./dev-project.ts"
import { Project } from "./program.ts"

it("survives a call that never ends, and lets lockstep skip lift the quarantine in each mode", async () => {
  const looping = (mode: string): string =>
    counterFiles(mode)["actors.ts"].replace('throw new Error("by mistake")', "for (;;);")
  using project = new Project({
    ".env": "LOCKSTEP_WATCHDOG_CPU_MS_MAX=500",
    "step.ts": counterFiles()["step.ts"],
    "counter.ts": looping('stateMachine({ faults: 0, faultModel: "crash" })'),
    "cart.ts": looping("multiMaster({ conflicts: crdt(), replicas: 1 })").replaceAll(/\bCounter\b/g, "Cart"),
    "actors.ts": `import { Counter } from "./counter.js"; import { Cart } from "./cart.js"
      export { Counter, Cart }; export const actors = [Counter, Cart]`,
  })
  await using dev = await startDev(project)
  const [counter, cart] = [dev.counter, dev.actorOf("Cart")]
  expect([await counter.add(), await cart.add()]).toEqual([1, 1])
  await expect(counter.fail()).rejects.toMatchObject({ code: "Stuck" })
  await dev.waitForOutput("Counter.fail has taken more than 500 ms of CPU time")
  await dev.waitForOutput("counter.ts:8:")
  // Each replica has a quarantine of its own, so a retry may end another one.
  await expect
    .poll(() => cart.fail().catch((error: unknown) => error), LONG_POLL)
    .toMatchObject({ code: "Stuck" })
  const findSilent = async () => (await dev.overview("main-multi-master")).silent
  await expect.poll(findSilent, LONG_POLL).toEqual([])
  expect(await counter.add()).toBe(2)
  expect(await project.run("skip", "--lift")).toMatchObject({
    code: 0,
    stdout: "main: lifted the quarantine\nmain-multi-master: lifted the quarantine\n",
  })
  for (const group of ["main", "main-multi-master"])
    await expect.poll(() => dev.overview(group), LONG_POLL).toMatchObject({ problems: [] })
  expect(await project.run("skip")).toMatchObject({
    stderr: expect.stringContaining("no replica reports a stuck"),
  })
})
