import type { SimulatedMode } from "../../../simulator/mode.ts"
import { shrinkByRemovingChunks } from "../../../scenario/remove-chunks.ts"
import { replicationOf, smallerScenariosOf } from "../mode.ts"
import { checkLinkedRun } from "./checks.ts"
import { generateLinkedScenario, LINKED_GROUPS } from "./generate.ts"
import { LinkedRun } from "./run.ts"
import type { LinkedScenario, PartitionScenario } from "./scenario.ts"
import { BANK_PLACE, transfersAt } from "./workload.ts"

/** Simulates two linked state machine groups whose actors pay each other. */
export const linkedGroupsMode: SimulatedMode<LinkedScenario, LinkedRun> = {
  kind: LINKED_GROUPS,
  workloads: [transfersAt(BANK_PLACE)],
  generate: generateLinkedScenario,
  shrinkCandidates: smallerLinkedScenariosOf,
  replication: replicationOf,
  createRun: (world, random) => new LinkedRun(world, random),
  check: checkLinkedRun,
  explainFailure: () => [],
}

export function* smallerLinkedScenariosOf(scenario: LinkedScenario): Generator<LinkedScenario> {
  yield* shrinkByRemovingChunks(scenario.incidents, (incidents) => ({ ...scenario, incidents }))
  for (const own of smallerPartitions(scenario)) yield { ...scenario, ...own }
  for (const [i, neighbour] of scenario.neighbours.entries()) {
    const replace = (changed: Partial<PartitionScenario>): LinkedScenario => ({
      ...scenario,
      neighbours: scenario.neighbours.with(i, { ...neighbour, ...changed }),
    })
    yield* shrinkByRemovingChunks(neighbour.events, (events) => replace({ events }))
    yield* shrinkByRemovingChunks(neighbour.changes, (changes) => replace({ changes }))
    for (const changed of smallerPartitions(neighbour)) yield replace(changed)
    if (neighbour.operations > 4) yield replace({ operations: Math.floor(neighbour.operations / 2) })
  }
}

function* smallerPartitions(scenario: PartitionScenario): Generator<Partial<PartitionScenario>> {
  yield* smallerScenariosOf(scenario)
  if (scenario.liars.length > 0)
    yield* shrinkByRemovingChunks(scenario.channelLies, (channelLies) => ({ channelLies }))
}
