/** A context for unit tests, the deterministic simulator and the history checkers, for testing your own actor classes. */
import "./node-version.ts"
import { guardProcess } from "@lockstep/actor"
import { enableInstanceofAcrossPackageCopies } from "@lockstep/core"
import { MalformedHistory, SimulationFailed } from "@lockstep/testing"

export {
  checkConvergence,
  checkLinearizability,
  checkLogOrder,
  checkTail,
  classModel,
  createTestContext,
  MalformedHistory,
  type Operation,
  Random,
  readHistory,
  type SentMessage,
  type SequentialModel,
  simulate,
  type SimulatedEffect,
  type SimulateOptions,
  SimulationFailed,
  type TestContext,
  type TestContextOptions,
  type Totals,
  writeHistory,
} from "@lockstep/testing"
export { type CallAttempt, createInMemoryClient, type InMemoryOptions } from "@lockstep/runtime"

enableInstanceofAcrossPackageCopies({ MalformedHistory, SimulationFailed })

// Classes imported after this point get the same determinism guard as on a production replica.
guardProcess()
