import { connectDynamic } from "lockstep/dynamic"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { LONG_POLL, startDev, VOTING } from "./dev-project.ts"
import { Project } from "./program.ts"
import { manifestOf } from "../src/init/templates.ts"

const sourceOf = (amount: string): string => `
import { type ActorContext, ActorError, Command, Replicated, stateMachine, type Steps, Workflow, type WorkflowContext } from "lockstep"
const PID = process.pid
@Replicated({ name: "Counter", version: 1, mode: ${VOTING}, messaging: true })
export class Counter {
  count = 0
  @Command() add(amount: number): number { return (this.count += amount) }
  @Command() fail(context: ActorContext): void { context.send(Counter, "b").refuse() }
  @Command() refuse(): void { throw new ActorError("Closed") }
  @Workflow() *lend(context: WorkflowContext): Steps<void> {
    yield* context.actor(Counter, "a").add(${amount})
    yield* context.sleep("1 day")
  }
}
export const actors = [Counter]`

const project = new Project({ "actors.ts": sourceOf("5") })
let dev: Awaited<ReturnType<typeof startDev>>

const outputOf = async (line: string) => (await project.run(...line.split(" "))).stdout

beforeAll(async () => {
  dev = await startDev(project)
})

afterAll(async () => {
  await dev[Symbol.asyncDispose]()
  project[Symbol.dispose]()
})

describe("beside lockstep dev", () => {
  it("a run that does not match shows the arguments of the new code, and the cancellation that it keeps", async () => {
    await using client = await connectDynamic({
      servers: dev.servers,
      limits: { deadlineMs: LONG_POLL.timeout },
    })
    const run = client.run(String((await client.call("Counter", "a", "lend", [])).result))
    const page = async () => (await fetch(`${dev.page}run?id=${run.id}`)).text()
    const json = async () => JSON.parse(await outputOf(`runs show ${run.id} --json`))
    const reload = async (amount: string, state: string) => {
      project.write("actors.ts", sourceOf(amount))
      await dev.waitForOutput("Reloaded")
      await expect.poll(() => run.status(), LONG_POLL).toMatchObject({ state })
    }

    await reload("731", "suspended")
    expect(await page()).toMatch(/New arguments.*731/s)
    expect(await page()).not.toContain("A cancellation")
    await run.cancel()
    const shown = await outputOf(`runs show ${run.id}`)
    expect(shown).toMatch(/cancel +requested\n/)
    expect(shown).toMatch(/\.add +done.*\n +mismatch +the code now passes \(731\)\n +result +5\n/)
    expect(await json()).toMatchObject({ isCancelRequested: true, steps: [{ mismatchedArgs: [731] }, {}] })
    expect(await page()).toContain("A cancellation was requested")

    // Each replica now passes other arguments, which must not hide the run.
    await reload("PID", "suspended")
    expect(await outputOf(`runs show ${run.id}`)).toMatch(/\.add +done.*\n +result +5\n/)

    await reload("5", "cancelled")
    const { isCancelRequested, steps } = await json()
    expect([isCancelRequested, steps[0].args, steps[0].mismatchedArgs]).toEqual([undefined, [5], undefined])
  })

  it("all commands prefer it, and say so if they change data or could have reached a deployment", async () => {
    await dev.counter.fail()
    await expect.poll(() => outputOf("dead-letters"), LONG_POLL).toContain("Closed")
    project.write("lockstep.yaml", manifestOf({ group: "main", actors: "actors.ts" }))
    expect(await outputOf("channels limits")).toContain("classBacklogBytes")
    expect((await project.run("dead-letters", "-f", "lockstep.yaml")).stderr).toContain("operator.key")

    const using = `Using lockstep dev at ${dev.servers}.`
    const stderrOf = async (line: string) => (await project.run(...line.split(" "))).stderr
    expect(await stderrOf("runs resume --key none")).toBe(`${using}\n`)
    expect(await stderrOf("call Counter c add 1")).toBe(`${using}\n`)
    expect(await stderrOf("channels resume")).toContain(using)
    expect(await outputOf("status")).toContain("main: healthy")
    expect(await stderrOf("compact")).toContain("and not the running lockstep dev")

    project.write("keys/operator.key", "")
    expect(await project.run("dead-letters")).toMatchObject({
      stdout: expect.stringContaining("Closed"),
      stderr: expect.stringContaining(`${using} For the deployment, add --manifest lockstep.yaml`),
    })
  })
})
