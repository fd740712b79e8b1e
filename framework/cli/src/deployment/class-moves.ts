import { defineActor } from "@lockstep/actor"
import { Failure } from "@lockstep/operator/text"
import { moveRefusalOf } from "@lockstep/runtime"
import type { Deployment } from "./deployment.ts"
import type { UnlistedGroup as RunningGroup } from "./live-groups.ts"

/** Throws a `Failure` if a replica hosts a class of one of the `targets` in another group. */
export function checkMoves(running: ReadonlyArray<RunningGroup>, targets: ReadonlyArray<Deployment>): void {
  if (acceptsRemoval()) return
  for (const { manifest, classes } of targets)
    for (const { type } of classes.actors.map(defineActor)) {
      const source = running.find(
        (one) => one.group !== manifest.group && hostedClassesOf(one).includes(type),
      )
      if (source === undefined) continue
      const { sentence, remedy } = moveRefusalOf({ type, from: source.group, to: manifest.group })
      throw new Failure(
        "refused",
        `${sentence}. Nothing was changed.`,
        `${remedy} (LOCKSTEP_ACCEPT, here and for the replicas)`,
      )
    }
}

export function acceptsRemoval(): boolean {
  return process.env["LOCKSTEP_ACCEPT"]?.includes("removed-class-data") === true
}

export function hostedClassesOf({ replicas }: RunningGroup): ReadonlyArray<string> {
  return [...new Set(replicas.flatMap(({ shapes }) => shapes.map(({ type }) => type)))]
}
