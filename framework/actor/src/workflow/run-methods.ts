import { builtInMethod } from "../actor-class.ts"

// The built-in methods of a class that has workflows. Each takes a run's token, is called under the key of the run's
// actor, and returns a `RunStatus`, or null for an unknown run. The caller must be allowed to start the workflow.

export const RUN_STATUS_METHOD = builtInMethod("lockstep/run-status", "query")
export const RUN_CANCEL_METHOD = builtInMethod("lockstep/run-cancel", "command")
