import { runInThisContext } from "node:vm"
import {
  decodeSettled,
  defineActor,
  ReadIndex,
  ReadSet,
  Replicated,
  Workflow,
  WorkflowExecution,
  workflowRulesOf,
} from "@lockstep/actor"
import { encode } from "@lockstep/core"
import { assert, describe, expect, it } from "vitest"
import { mode } from "./stage.ts"

const NATIVE = `#has(count) { return this.jobs.length >= count }
  get #next() { return this.jobs.shift() }
  *#wait(context, count) { return yield* context.until(() => this.#has(count)) }`

/** Starts a workflow with this body, and returns what it has ended with after each state of its actor. */
function start(body: string, { semantics = 5, members = NATIVE } = {}) {
  const Queue = runInThisContext(
    `(brand => class { jobs = []; ${members} *go(context) { ${body} } })(new WeakSet())`,
  )
  Reflect.apply(Workflow(), undefined, [Queue.prototype, "go"])
  Replicated({ name: "Queue", version: 1, mode: { ...mode, messaging: { quorum: 1 } }, messaging: true })(
    Queue,
  )
  const definition = defineActor(Queue)
  const member = definition.members.get("go")
  assert(member)
  const run = {
    id: "run",
    key: "a",
    version: 1,
    callerName: undefined,
    args: encode([]),
    rules: workflowRulesOf(semantics),
  }
  const execution = new WorkflowExecution(definition, member, run)
  execution.start(0)
  return (fields: object = {}) => {
    const copy = (): object => Object.assign(new Queue(), structuredClone(fields))
    const [step, current] = [execution.open.get(1), copy()]
    const reads = new ReadSet(current)
    const outcome = step && execution.check(step, { current, copy }, 0, reads)
    if (outcome !== undefined) execution.end(1, outcome, 0)
    return {
      ...(execution.ending && decodeSettled(execution.ending.outcome)),
      reads: reads.reads,
      isReusable: execution.isReusable,
    }
  }
}

describe("a workflow of a class with #private methods", () => {
  it.each([
    "return yield* context.until(() => this.#has(1))",
    "return yield* this.#wait(context, 1)",
    "const { until } = context; return yield* until(() => this.jobs.length > 0)",
    "return yield* { ...context }.until(() => this.jobs.length > 0)",
  ])("runs from rules 5 on: %s", (body) => {
    const after = start(body)
    expect(after()).toEqual({ isReusable: true, reads: expect.any(Array) })
    expect(after({ jobs: [1] })).toMatchObject({ value: true })
    expect(start(body, { semantics: 4 })()).toMatchObject({ error: { code: "TypeError" } })
  })

  it("has the brand that a compiler puts in their place", () => {
    expect(start("return brand.has(this)", { members: "constructor() { brand.add(this) }" })()).toMatchObject(
      { value: true },
    )
  })

  it("sees an added field only in its condition, which that field wakes", () => {
    const after = start("return [yield* context.until(() => ({ ...this }).late), Object.keys(this)]")
    const index = new ReadIndex<string>()
    index.add("run", after().reads ?? [])
    expect([{ jobs: [] }, { jobs: [], late: 7 }].map((actor) => index.changedReaders(actor).size)).toEqual([
      0, 1,
    ])
    expect(after({ late: 7 })).toMatchObject({ value: [7, ["jobs"]] })
  })

  it.each([
    "this.#has(1)",
    "this.jobs = []",
    "this.other = 1",
    "delete this.jobs",
    "return { ...this }",
    "Object.defineProperty(this, 'other', { value: 1 })",
    "yield* context.until(() => this.#next)",
    "yield* context.until(() => delete this.jobs)",
  ])("is refused for %s", (body) => {
    expect(start(body)({ jobs: [1] })).toMatchObject({ error: { code: "InvalidWorkflow" } })
  })
})
