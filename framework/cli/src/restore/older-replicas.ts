import type { Connection } from "@lockstep/nats"
import { inspectSurvivors } from "../deployment/survivors.ts"
import type { RestoreTarget } from "./target.ts"

const ANSWER_TIMEOUT_MS = 1000

/** Returns a warning for each group with replicas whose classes are older than the saved ones, as during an upgrade. */
export async function describeOlderReplicas(
  connection: Connection,
  targets: ReadonlyArray<RestoreTarget>,
): Promise<ReadonlyArray<string>> {
  const warnings = targets.map(async ({ name, saved, group }) => {
    const versions = new Map(saved.shapes.map(({ type, version }) => [type, version]))
    const older = [...(await inspectSurvivors(connection, group.manifest, ANSWER_TIMEOUT_MS))]
      .filter(([, { shapes }]) => shapes.some(({ type, version }) => version < (versions.get(type) ?? 0)))
      .map(([replica]) => replica)
    return older.length === 0
      ? []
      : `Warning: group ${name} was saved with later versions of its classes than the build on ${older.toSorted().join(", ")}, which stops if it cannot load them. Run lockstep upgrade before lockstep apply.`
  })
  return (await Promise.all(warnings)).flat()
}
