import { readdirSync, statSync } from "node:fs"
import { basename, join } from "node:path"
import { type ActorClass, defineActor, WrongBuild } from "@lockstep/actor"
import type { AcceptedRisk } from "@lockstep/nats"
import { moveRefusalOf } from "../classes/class-data.ts"
import { isClassShapeArray } from "../classes/class-shape.ts"
import { replaceFileAtomically } from "../storage/synced.ts"
import { GROUPS_FOLDER } from "./assignment.ts"
import { readJson } from "./group-facts.ts"
import { namesIn } from "./shape-history.ts"

/** The options of `host()` that the check reads. */
interface OwnFiles {
  readonly replica: string
  readonly dataDir?: string
  readonly accept?: ReadonlyArray<AcceptedRisk>
}

/** A replica's history of one group. */
interface HistoryFile {
  readonly group: string
  readonly file: string
  readonly contents: Readonly<Record<string, unknown>>
  /** The classes whose current data is in the group. */
  readonly residents: ReadonlyArray<string>
}

/**
 * Throws WrongBuild if a class would start in another group than the one in which this replica has last hosted it.
 * It runs before any group starts, and counts nothing: the old group may lack a class that could read its files, and a
 * state machine's newest actors are only in the log. If the replica accepts the move, this records it instead.
 */
export function checkMovedClasses(
  own: OwnFiles,
  groups: ReadonlyArray<{ readonly group: string; readonly actors: ReadonlyArray<ActorClass> }>,
): void {
  const histories = readHistories(own)
  const arriving = groups.flatMap(({ group, actors }) => {
    const { residents = [] } = histories.find((one) => one.group === group) ?? {}
    return actors
      .map(defineActor)
      .flatMap(({ type }) => (residents.includes(type) ? [] : { type, to: group }))
  })
  for (const { group: from, file, contents, residents } of histories) {
    const moves = arriving.filter(({ type }) => residents.includes(type))
    const [move] = moves
    if (move === undefined) continue
    if (own.accept?.includes("removed-class-data") !== true) {
      const { sentence, remedy } = moveRefusalOf({ ...move, from })
      throw new WrongBuild(move.type, { sentence }, `${remedy} (LOCKSTEP_ACCEPT)`)
    }
    // A group that keeps another class rewrites its history when it starts.
    if (groups.some(({ group }) => group === from)) continue
    const moved = [...namesIn(contents["moved"]), ...moves.map(({ type }) => type)]
    replaceFileAtomically(file, `${JSON.stringify({ ...contents, moved })}\n`)
  }
}

function readHistories({ dataDir, replica }: OwnFiles): ReadonlyArray<HistoryFile> {
  if (dataDir === undefined) return []
  const ending = `-${replica}.shapes`
  const files = [dataDir, ...pathsIn(join(dataDir, GROUPS_FOLDER))].flatMap(pathsIn)
  return files.flatMap((file) => {
    const contents = file.endsWith(ending) ? readJson(file) : undefined
    const shapes = contents?.["shapes"]
    if (contents === undefined || !isClassShapeArray(shapes)) return []
    const gone = new Set([...namesIn(contents["removed"]), ...namesIn(contents["moved"])])
    const residents = shapes.map(({ type }) => type).filter((type) => !gone.has(type))
    return { group: basename(file, ending), file, contents, residents }
  })
}

function pathsIn(folder: string): ReadonlyArray<string> {
  return statSync(folder, { throwIfNoEntry: false })?.isDirectory()
    ? readdirSync(folder).map((name) => join(folder, name))
    : []
}
