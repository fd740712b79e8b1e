import { resolve } from "node:path"
import {
  type ActorClass,
  type ActorDefinition,
  defineActor,
  findUnfitTransaction,
  OUTBOX_CLASS,
  WrongBuild,
} from "@lockstep/actor"
import { Failure } from "@lockstep/operator/text"
import {
  isClassShapeArray,
  checkClassShapes,
  checkReturningClass,
  classShapeOf,
  removalRefusalOf,
  takeClassCensus,
} from "@lockstep/runtime"
import { activeBuildIdsOf } from "../deployment/readiness.ts"
import { loadClasses } from "../project/classes.ts"
import { hasMessaging } from "../manifest/links.ts"
import { printStderr } from "../subcommand.ts"
import { type GroupUpgrade, leavingClassesOf, refusal } from "./plan.ts"

/**
 * Throws a `Failure` if the new actor classes would misread or strand existing data. Compares the new
 * classes with the class descriptions that the running replicas report. Replicas of older versions of Lockstep
 * report no descriptions. In that case, this function loads the running classes from the module at path
 * `old`. If `old` is also undefined, prints a notice and skips the check. `project` holds the new classes of
 * all groups.
 */
export async function checkClassChanges(
  group: GroupUpgrade,
  { old, project }: { readonly old: string | undefined; readonly project: ReadonlyArray<ActorClass> },
): Promise<void> {
  const {
    deployment: { manifest, classes },
    before: survey,
    label,
  } = group
  const partitions = survey.rosters.length // the manifest may be out of date
  const unfit = findUnfitTransaction(classes.actors.map(defineActor), { partitions, tags: survey.tags })
  if (unfit !== undefined)
    throw refusal(
      `${label}this build has ${unfit.actorClass}.${unfit.member}, but ${unfit.problem}, and this one has ${partitions}`,
      unfit.remedy,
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
    await checkClassSet(group, project)
  } catch (cause) {
    if (!(cause instanceof WrongBuild)) throw cause
    throw new Failure(
      "refused",
      `${label}this build is incompatible with the group's existing actors: ${cause.message}`,
      "fix the code, then run the same command again",
    )
  }
}

/**
 * Throws a `Failure` if a class with data would leave the group. Throws WrongBuild if a class returns, and would
 * misread the actors that it has left behind.
 */
async function checkClassSet(group: GroupUpgrade, project: ReadonlyArray<ActorClass>): Promise<void> {
  const { deployment, before, label } = group
  const { connection, manifest, classes } = deployment
  const definitions = classes.actors.map(defineActor)
  const leaving = [...leavingClassesOf(group)]
  // A replica whose build has not become active reports no committed position, so its upgrade can be undone.
  const hasOutbox = before.replicas.some(({ partitions }) =>
    partitions.some(({ messaging }) => messaging?.committed !== undefined),
  )
  if (hasOutbox && !hasMessaging(classes.actors)) {
    if (leaving.length === 0)
      throw refusal(
        `${label}the group holds messages, timers and events, but no class of this build has \`messaging: true\`. Messaging cannot be turned off`,
        "keep `messaging: true` on one class of the group, even if it sends nothing",
      )
    leaving.push(OUTBOX_CLASS.type)
  }
  const isAdded = ({ type }: ActorDefinition): boolean =>
    before.replicas.some(
      ({ shapes }) => isClassShapeArray(shapes) && !shapes.some((one) => one.type === type),
    )
  const added = definitions.filter(isAdded)
  if (leaving.length === 0 && added.length === 0) return
  const census = await takeClassCensus(
    { connection, group: manifest.group },
    {
      types: leaving,
      others: added.map(({ type }) => type),
      replicas: before.replicas.map(({ replica }) => replica),
      quorum: classes.mode.traits.decides === "votes" ? classes.mode.quorum : 1,
    },
  )
  for (const definition of added)
    if (census.classes.some(({ type, actors }) => type === definition.type && actors > 0))
      checkReturningClass(definition, { history: census.shapes, stored: census.stored })
  if (leaving.length === 0 || process.env["LOCKSTEP_ACCEPT"]?.includes("removed-class-data") === true) return
  // No replica can count if an interrupted upgrade has switched only some partitions. Their calls may wait for this run.
  if (census.replicas.length === 0 && !activeBuildIdsOf(before).has(group.build))
    throw refusal(
      `${label}this build lacks the class ${leaving[0]} in group ${manifest.group}, but no replica has reported whether the class has data`,
      "check lockstep status, then run the same command again",
    )
  const data = census.classes.filter(({ type }) => leaving.includes(type))
  const found = removalRefusalOf(data, { group: manifest.group, project })
  const isSpread =
    (group.isPlaced || classes.mode.traits.decides === "quorum") &&
    before.replicas.length > classes.mode.replicas
  if (found !== undefined)
    throw refusal(
      `${label}${found.sentence}${isSpread ? " on one of its replicas" : ""}`,
      `${found.remedy} (LOCKSTEP_ACCEPT, here and for the replicas)`,
    )
}
