import type { Mode } from "@lockstep/core"
import type { ActorMethod } from "../actor-class.ts"
import type { MethodMetadata } from "../method-metadata.ts"

/** Throws through `fail` unless a method can be a workflow. */
export function checkWorkflow(
  method: {
    readonly implementation: ActorMethod["implementation"]
    readonly recorded: MethodMetadata
    readonly mode: Mode
    readonly messaging: boolean
  },
  fail: (problem: string, remedy: string) => never,
): void {
  const { implementation, recorded, mode, messaging } = method
  const { version = 1, onFailure = "suspend", args } = recorded.options
  if (implementation.constructor.name !== "GeneratorFunction")
    fail(
      "a workflow must be a generator, and cannot be `async`",
      "Write `*` before the method's name, and `yield*` in place of `await`. Put I/O into context.run()",
    )
  if (mode.traits.executes !== "all")
    fail(
      `a ${mode.kind} class cannot have workflows, because they need the order of a log`,
      "Move the workflow to a stateMachine class, which can call this one",
    )
  if (!messaging) fail("a workflow needs messaging", "Add `messaging: true` to @Replicated")
  if (!Number.isSafeInteger(version) || version < 1)
    fail(`a workflow's version must be a positive integer, got ${String(version)}`, "Start with version: 1")
  if (onFailure !== "fail" && onFailure !== "suspend")
    fail(`${JSON.stringify(onFailure)} is not a valid value for onFailure`, 'Use "fail" or "suspend"')
  if (implementation.length === 0 && args === undefined)
    fail("the workflow has no context", "Add `context: WorkflowContext` as its last parameter")
}

/** Turns a generator method into the command that starts its runs. */
export function asWorkflow(method: ActorMethod, { options }: MethodMetadata): ActorMethod {
  return {
    ...method,
    returns: undefined,
    lastParameter: "context",
    implementation: startRun,
    workflow: {
      version: options.version ?? 1,
      onFailure: options.onFailure,
      body: method.implementation,
      returns: method.returns,
    },
  }
}

function startRun(...args: Array<unknown>): string {
  const context = args.pop() as { startRun(args: ReadonlyArray<unknown>): string } // validation left room for the CommandContext
  return context.startRun(args)
}
