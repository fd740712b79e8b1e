import { expect, it } from "vitest"
import { generateScenario } from "../src/modes/index.ts"
import { runScenario, workloadNamed } from "../src/runner/run.ts"

it.for([
  { mode: "state-machine", workload: "counter" },
  { mode: "state-machine", transactions: true },
  { mode: "new-builds", transactions: true },
  { mode: "workflows" },
])("replicas that propose a secret agree with the reference under faults: %j", (limits) => {
  for (let seed = 0; seed < 10; seed++) {
    const scenario = generateScenario(seed, limits)
    const { failures } = runScenario(scenario, { ...workloadNamed(scenario.workload), hasSecret: true })
    expect(failures, `seed ${seed}`).toEqual([])
  }
})
