import { resolve } from "node:path"
import { defineActor, WrongBuild } from "@lockstep/actor"
import { Failure } from "@lockstep/operator/text"
import { isClassShapeArray, checkClassShapes, classShapeOf } from "@lockstep/runtime"
import { loadClasses } from "../project/classes.ts"
import { hasMessaging } from "../manifest/links.ts"
import { printStderr } from "../subcommand.ts"
import type { GroupUpgrade } from "./plan.ts"

/**
 * Throws a `Failure` if the new actor classes would misread the state of existing actors. Compares the new
 * classes with the class descriptions that the running replicas report. Replicas of older versions of Lockstep
 * report no descriptions. In that case, this function loads the running classes from the module at path
 * `old`. If `old` is also undefined, prints a notice and skips the check.
 */
export async function checkClassChanges(
  { deployment: { manifest, classes }, before: survey, label }: GroupUpgrade,
  old: string | undefined,
): Promise<void> {
  // A replica whose build has not become active reports no committed position, so its upgrade can be undone.
  const hasOutbox = survey.replicas.some(({ partitions }) =>
    partitions.some(({ messaging }) => messaging?.committed !== undefined),
  )
  if (hasOutbox && !hasMessaging(classes.actors))
    throw new Failure(
      "refused",
      `${label}the group holds messages, timers and events, but no class of this build has \`messaging: true\`. Messaging cannot be turned off. Nothing was changed.`,
      "keep `messaging: true` on one class of the group, even if it sends nothing",
    )
  const running = survey.replicas.map(({ shapes }) => shapes).filter(isClassShapeArray)
  if (running.length === 0 && old !== undefined) {
    const { actors } = await loadClasses({ ...manifest, actors: resolve(old), placeOf: () => "--old" })
    running.push(actors.map(defineActor).map(classShapeOf))
  }
  if (running.length === 0)
    printStderr(
      "Skipping the check that the new classes can read existing actor state, because no running replica reports the fields of its classes. To run the check, pass --old with the actors module that the replicas run now.",
    )
  try {
    for (const shapes of running) checkClassShapes(classes.actors.map(defineActor), shapes)
  } catch (cause) {
    if (!(cause instanceof WrongBuild)) throw cause
    throw new Failure(
      "refused",
      `${label}this build is incompatible with the group's existing actors: ${cause.message}`,
      "fix the code, then run the same command again",
    )
  }
}
