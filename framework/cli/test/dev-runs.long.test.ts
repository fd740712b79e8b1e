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
  @Command() crash(): void { throw new TypeError("bad <call>") }
  @Workflow({ onFailure: "fail" }) *slip(place: string, context: WorkflowContext): Steps<void> {
    if (place === "call") yield* context.actor(Counter, "d").crash()
    if (place === "child") yield* context.actor(Counter, "d").slip("inner")
    if (place === "effect") yield* context.run("mail", () => { throw new TypeError("bad <effect>") }, { attempts: 1 })
    if (place === "condition") yield* context.until(() => { throw new TypeError("bad <condition>") })
    throw new TypeError(place === "body" ? "bad <body>" : "bad <child>")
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

  it("a failed run shows its exception's message and line to operators, and not to its caller", async () => {
    await using client = await connectDynamic({
      servers: dev.servers,
      limits: { deadlineMs: LONG_POLL.timeout },
    })
    const lines = sourceOf("5").split("\n")
    const stackOf = (place: string) =>
      new RegExp(
        `TypeError: bad <${place}>\\n +at .*actors\\.ts:${lines.findIndex((line) => line.includes(`<${place}>`)) + 1}:`,
      )
    let id = ""
    for (const place of ["call", "child", "effect", "condition", "body"]) {
      id = String((await client.call("Counter", "e", "slip", [place])).result)
      const run = client.run(id)
      await expect.poll(() => run.status(), LONG_POLL).toMatchObject({ state: "failed" })
      expect(JSON.stringify(await run.status())).not.toContain("bad <")
      const shown = await outputOf(`runs show ${id}`)
      expect(shown).toMatch(stackOf(place))
      expect(shown.match(/^exception/gm)).toHaveLength(1)
      const page = await (await fetch(`${dev.page}run?id=${id}`)).text()
      expect(page).toMatch(new RegExp(`bad &\\S+;${place}&.*\\n +at .*actors\\.ts:`))
    }

    // New processes remember no exceptions.
    project.write("actors.ts", sourceOf("6"))
    await dev.waitForOutput("Reloaded")
    expect(JSON.parse(await outputOf(`runs show ${id} --json`)).exceptions).toEqual([
      { place: 'Counter("e").slip', stack: expect.stringMatching(stackOf("body")) },
    ])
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
