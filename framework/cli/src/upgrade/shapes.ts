import {
  type ActorClass,
  type ActorDefinition,
  defineActor,
  findUnfitTransaction,
  OUTBOX_CLASS,
  WrongBuild,
} from "@lockstep/actor"
import { Failure } from "@lockstep/operator/text"
import { checkClassShapes, checkReturningClass, removalRefusalOf, takeClassCensus } from "@lockstep/runtime"
import { activeBuildIdsOf } from "../deployment/readiness.ts"
import { hasMessaging } from "../manifest/links.ts"
import { type GroupUpgrade, leavingClassesOf, refusal } from "./plan.ts"
import { acceptsRemoval } from "../deployment/class-moves.ts"

/**
 * Throws a `Failure` if the new actor classes would misread or strand existing data. Compares them with the fields that
 * the running replicas report. `project` holds the new classes of all groups.
 */
export async function checkClassChanges(
  group: GroupUpgrade,
  project: ReadonlyArray<ActorClass>,
): Promise<void> {
  const {
    deployment: { classes },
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
  try {
    for (const { shapes } of survey.replicas) checkClassShapes(classes.actors.map(defineActor), shapes)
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
    before.replicas.some(({ shapes }) => !shapes.some((one) => one.type === type))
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
  if (leaving.length === 0 || acceptsRemoval()) return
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
