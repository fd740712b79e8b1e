export type { RuleFailure } from "./checkers/check-report.ts"
export { classModel } from "./checkers/class-model.ts"
export { checkConvergence } from "./checkers/convergence.ts"
export {
  canonicalJsonOf,
  MalformedHistory,
  type Operation,
  readHistory,
  writeHistory,
} from "./checkers/history.ts"
export { checkLinearizability, type SequentialModel } from "./checkers/linearizability.ts"
export {
  bankModel,
  counterModel,
  departureBoardModel,
  listModel,
  type MethodOutput,
  modelFromMethods,
  registerModel,
} from "./checkers/models.ts"
export { checkTail } from "./checkers/tail.ts"
export { generateScenario, SIMULATED_MODES } from "./modes/index.ts"
export { measureTraffic, type Traffic, trafficBeyond } from "./modes/state-machine/traffic.ts"
export { runScenario, runSeed, type SimulationResult, workloadNamed } from "./runner/run.ts"
export { shrinkScenario } from "./runner/shrink.ts"
export { Totals } from "./runner/totals.ts"
export type { Scenario, ScenarioConstraints } from "./scenario/scenario.ts"
export { Random } from "./scheduler/random.ts"
export { simulate, type SimulateOptions, SimulationFailed } from "./simulate.ts"
export { Simulation } from "./simulator/simulation.ts"
export {
  createTestContext,
  type SentMessage,
  type TestContext,
  type TestContextOptions,
} from "./test-context.ts"
export type { SimulatedEffect } from "./workloads/replaced-effects.ts"
export { List, Register } from "./workloads/workloads.ts"
export { checkLogOrder } from "./world-checks/order.ts"
