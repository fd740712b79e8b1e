import { WrongBuild } from "@lockstep/actor"
import type { Build } from "@lockstep/core"

/** Whether `next` can use the state that `before` wrote: it has every class, at the same or a higher version. */
export function canSucceed(next: Build, before: Build): boolean {
  return [...before.classes].every(([type, { version }]) => version <= (next.classes.get(type)?.version ?? 0))
}

/** Whether `next` adds a class, or raises the version of one. */
export function changesVersions(before: Build, next: Build): boolean {
  return !canSucceed(before, next)
}

/**
 * Throws WrongBuild if this replica's build, `own`, can never load the actor state written by the group's
 * active build, `stated`.
 */
export function assertCanSucceed(own: Build, stated: Build, seq: number): void {
  for (const [type, { version, fields }] of stated.classes) {
    const next = own.classes.get(type)
    if (next === undefined)
      throw new WrongBuild(type, "whose class is not in this build", "start a build that includes the class")
    if (next.version < version)
      throw new WrongBuild(
        type,
        `at version ${version}, but this build has only version ${next.version} of its class`,
        "start the build that wrote the checkpoint, or a later build",
      )
    if (next.version > version) continue
    const missing = fields.filter((field) => !next.fields.includes(field))
    const added = next.fields.filter((field) => !fields.includes(field))
    if (missing.length + added.length > 0)
      throw new WrongBuild(
        type,
        `at version ${version} (log entry ${seq}). In this build the class ${describeFieldChanges(missing, added)}, but the class version was not raised`,
        `set the class's version to ${version + 1}, and add a migration that converts version ${version} state to the new fields`,
      )
  }
}

function describeFieldChanges(missing: ReadonlyArray<string>, added: ReadonlyArray<string>): string {
  const phrases = [
    ...(added.length > 0 ? [`also has ${added.map((field) => `\`${field}\``).join(", ")}`] : []),
    ...(missing.length > 0 ? [`lacks ${missing.map((field) => `\`${field}\``).join(", ")}`] : []),
  ]
  return phrases.join(" and ")
}
