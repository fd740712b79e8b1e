import type { ActorMethod } from "../actor-class.ts"

// The built-in methods of a class that has workflows. Each takes a run's token, is called under the key of the run's
// actor, and returns a `RunStatus`, or null for an unknown run. The caller must be allowed to start the workflow.

export const RUN_STATUS_METHOD = builtIn("lockstep/run-status", "query")
export const RUN_CANCEL_METHOD = builtIn("lockstep/run-cancel", "command")

function builtIn(name: string, kind: ActorMethod["kind"]): ActorMethod {
  return {
    name,
    target: name,
    kind,
    isAsynchronous: false,
    args: undefined,
    returns: undefined,
    allow: undefined,
    lastParameter: "argument",
    parameters: 1,
    argumentsMin: 1,
    hints: [],
    implementation: () => undefined, // replicas answer without an actor
  }
}
