import type { SimulatedMode } from "../../../simulator/mode.ts"
import { smallerLinkedScenariosOf } from "../linked/mode.ts"
import type { LinkedScenario } from "../linked/scenario.ts"
import { BANK_PLACE } from "../linked/workload.ts"
import { replicationOf } from "../mode.ts"
import { checkWorkflowRun } from "./checks.ts"
import { generateWorkflowScenario, WORKFLOWS } from "./generate.ts"
import { WorkflowRun } from "./run.ts"
import { sagasAt } from "./workload.ts"

/** Simulates sagas across two linked state machine groups. */
export const workflowsMode: SimulatedMode<LinkedScenario, WorkflowRun> = {
  kind: WORKFLOWS,
  workloads: [sagasAt(BANK_PLACE)],
  generate: generateWorkflowScenario,
  shrinkCandidates: smallerLinkedScenariosOf,
  replication: replicationOf,
  createRun: (world, random) => new WorkflowRun(world, random),
  check: checkWorkflowRun,
  explainFailure: () => [],
}
