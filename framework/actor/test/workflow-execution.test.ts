import {
  defineActors,
  Replicated,
  type Steps,
  Workflow,
  type WorkflowContext,
  WorkflowExecution,
  workflowRulesOf,
} from "@lockstep/actor"
import { encode, InvariantViolated, type Mode, SEMANTICS_VERSION } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { z } from "zod"

const mode = {
  kind: "test",
  replicas: 1,
  messaging: { quorum: 1 },
  traits: { executes: "all", decides: "votes", reads: ["linearizable"] },
} as const satisfies Mode

@Replicated({ name: "Tank", version: 1, mode, messaging: true })
class Tank {
  level = 0;

  @Workflow({ args: [z.number()] })
  *reach(level: number, context: WorkflowContext): Steps<void> {
    yield* context.until(() => this.level >= level)
  }
}

function executionOf(level: unknown): WorkflowExecution {
  const definition = defineActors([Tank]).get("Tank")
  const member = definition?.members.get("reach")
  if (definition === undefined || member === undefined) throw new Error("the workflow is not defined")
  const run = { id: "run", key: "a", version: 1, callerName: undefined, args: encode([level]) }
  return new WorkflowExecution(definition, member, { ...run, rules: workflowRulesOf(SEMANTICS_VERSION) })
}

describe("a workflow's execution crashes rather than", () => {
  it("start with arguments that its schemas refuse", () => {
    expect(() => executionOf("full").start(0)).toThrow(InvariantViolated)
  })

  it("drop an input that precedes its start", () => {
    expect(() => executionOf(1).cancel(0)).toThrow(InvariantViolated)
    expect(() => executionOf(1).end(1, new Uint8Array(), 0)).toThrow(InvariantViolated)
  })

  it("evaluate the condition of a step that has ended", () => {
    const execution = executionOf(1)
    execution.start(0)
    const step = execution.open.get(1)
    const check = () => step && execution.check(step, { current: new Tank(), copy: () => new Tank() }, 0)
    expect(check()).toBeUndefined()
    execution.cancel(0)
    expect(check).toThrow(InvariantViolated)
  })
})
