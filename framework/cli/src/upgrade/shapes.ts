import { resolve } from "node:path"
import { define, WrongBuild } from "@lockstep/actor"
import { areShapes, checkShapes, shapeOf } from "@lockstep/runtime"
import type { Deployment } from "../apply/deployment.ts"
import { Failure } from "../failure.ts"
import { loadClasses } from "../manifest/classes.ts"
import type { Survey } from "../status/survey.ts"
import { tell } from "../verb.ts"

/**
 * Throws a `Failure` if the new classes would misread the state of existing actors. Replicas of earlier
 * releases do not report their classes; in that case the module `old` is used instead.
 */
export async function checkClassChanges(
  { manifest, classes }: Deployment,
  survey: Survey,
  old: string | undefined,
): Promise<void> {
  const running = survey.replicas.map(({ shapes }) => shapes).filter(areShapes)
  if (running.length === 0 && old !== undefined) {
    const { actors } = await loadClasses({ ...manifest, actors: resolve(old), placeOf: () => "--old" })
    running.push(actors.map(define).map(shapeOf))
  }
  if (running.length === 0)
    tell("No replica reports the fields of its classes. To compare them, pass the running module with --old.")
  try {
    for (const shapes of running) checkShapes(classes.actors.map(define), shapes)
  } catch (cause) {
    if (!(cause instanceof WrongBuild)) throw cause
    throw new Failure(
      "refused",
      `this build is incompatible with the group's existing actors: ${cause.message}`,
      "fix the code, then run the same command again",
    )
  }
}
