import { leaderless } from "@lockstep/replication"
import { LeaderlessReplica } from "@lockstep/replication/leaderless"
import type { SimulatedMode } from "../../simulator/mode.ts"
import { drawLeaderless } from "./draw.ts"
import { judgeLeaderless } from "./judgement.ts"
import { LeaderlessRun } from "./run.ts"
import type { LeaderlessScenario } from "./scenario.ts"
import { LEADERLESS_WORKLOADS } from "./workloads.ts"

export const leaderlessMode = {
  kind: "leaderless",
  workloads: Object.values(LEADERLESS_WORKLOADS),
  draw: drawLeaderless,
  smaller,
  replication: ({ setting }) => ({
    ...leaderless(setting),
    replicas: setting.replicas,
    replica: (options) => new LeaderlessReplica(options, setting, setting.limits),
  }),
  join: (world) => new LeaderlessRun(world),
  judge: judgeLeaderless,
  story: () => [],
} satisfies SimulatedMode<LeaderlessScenario, LeaderlessRun>

function* smaller(scenario: LeaderlessScenario): Generator<LeaderlessScenario> {
  const { setting } = scenario
  if (setting.lingering > 0) yield { ...scenario, setting: { ...setting, lingering: 0 } }
}
