import { multiMaster } from "@lockstep/replication"
import type { SimulatedMode } from "../../simulator/mode.ts"
import { drawMultiMaster } from "../../crdt/draw.ts"
import { judgeMultiMaster } from "./judgement.ts"
import { MultiMasterRun } from "./run.ts"
import type { MultiMasterScenario } from "../../crdt/scenario.ts"
import { MULTI_MASTER_WORKLOADS } from "../../crdt/workloads.ts"

export const multiMasterMode = {
  kind: "multi-master",
  workloads: Object.values(MULTI_MASTER_WORKLOADS),
  draw: drawMultiMaster,
  smaller,
  replication: ({ setting: { conflicts, replicas } }) => multiMaster({ conflicts, replicas }),
  join: (world) => new MultiMasterRun(world),
  judge: judgeMultiMaster,
  story: () => [],
} satisfies SimulatedMode<MultiMasterScenario, MultiMasterRun>

function* smaller(scenario: MultiMasterScenario): Generator<MultiMasterScenario> {
  const { setting } = scenario
  if (setting.lingering > 0) yield { ...scenario, setting: { ...setting, lingering: 0 } }
}
