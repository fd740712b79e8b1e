import type { GroupStatusSnapshot } from "./survey.ts"

/** Describes each actor of which a replica has salvaged a value in the last days. */
export function salvageNoticesOf({ replicas }: Pick<GroupStatusSnapshot, "replicas">): ReadonlyArray<{
  readonly found: string
  readonly remedy: string
}> {
  const salvages = replicas.flatMap((report) => report.salvages)
  const byActor = new Map(salvages.map((one) => [`${one.type} ${JSON.stringify(one.key)}`, one]))
  return Array.from(byActor, ([actor, { path, reason }]) => ({
    found: `a value of ${actor} was not data, and has been salvaged: ${path} ${reason}`,
    remedy:
      "correct the command that stores it, and check the actor with lockstep inspect. The replicas' `salvaged` events name all such actors (docs/concepts/values.md)",
  }))
}
