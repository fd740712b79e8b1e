import { CLASS_DATA_KINDS, type ClassData, describeClassData } from "../classes/class-data.ts"
import { type ClassShape, isClassShapeArray } from "../classes/class-shape.ts"
import { agreeOnItems } from "../control/agree.ts"
import { ask } from "../control/ask.ts"
import { CLASS_CENSUS, type GroupPlace } from "../control/questions.ts"

/** The data of the classes that were asked for, and of those that the group has removed before. */
export interface ClassCensus {
  readonly classes: ReadonlyArray<ClassData>
  /** The recorded fields of the classes that the group has removed. */
  readonly shapes: ReadonlyArray<ClassShape>
  /** The versions and fields that the rows have, of the removed classes that were asked for. */
  readonly stored: ReadonlyArray<ClassShape>
  /** The replicas that have answered. */
  readonly replicas: ReadonlyArray<string>
}

/** Long enough for a backup to learn of the last deletion, and for a last message to be acknowledged. */
const SETTLE_MS = 2000

/** The time for a replica's first answer, for which it reads the keys of the classes. */
const TIMEOUT_MS = 10_000

/**
 * Asks a group's replicas what they store of `types` and of the removed classes. Each count is the highest that
 * `quorum` replicas report, so fewer faulty ones cannot invent data. If fewer replicas answer, it is their lowest
 * count, because silence does not show that a class is empty.
 */
export async function takeClassCensus(
  place: GroupPlace,
  {
    types,
    others = [],
    replicas,
    quorum,
  }: {
    /** The classes that should have no data. The census waits briefly for their last data to go. */
    readonly types: ReadonlyArray<string>
    /** Further classes, whose data may stay. */
    readonly others?: ReadonlyArray<string>
    readonly replicas: ReadonlyArray<string>
    readonly quorum: number
  },
): Promise<ClassCensus> {
  const isSettled = ({ classes }: Pick<ClassCensus, "classes">): boolean =>
    classes.every((data) => !types.includes(data.type) || describeClassData(data) === "")
  const all = new Map<string, Omit<ClassCensus, "replicas">>()
  const settledAtMs = performance.now() + SETTLE_MS
  await ask(CLASS_CENSUS, place, [...types, ...others], {
    replicas,
    timeoutMs: TIMEOUT_MS,
    isEnough: () => performance.now() >= settledAtMs && replicas.every((replica) => all.has(replica)),
    validate(answer, replica) {
      if (!answer.classes.every(isClassData) || ![answer.shapes, answer.stored].every(isClassShapeArray))
        return undefined
      all.set(replica, answer)
      return isSettled(answer) || undefined
    },
  })
  const needed = Math.min(quorum, all.size)
  const reported = agreeOnItems(all, needed, { itemsOf: (one) => one.classes, keyOf: ({ type }) => type })
  const classes = reported.map(({ first: { type } }): ClassData => {
    const reports = [...all.values()].flatMap((one) => one.classes.find((data) => data.type === type) ?? [])
    const data = { type, actors: 0, messages: 0, timers: 0, deadLetters: 0, runs: 0 }
    for (const kind of CLASS_DATA_KINDS)
      data[kind] = reports.map((one) => one[kind]).toSorted((a, b) => b - a)[needed - 1] ?? 0
    return data
  })
  const agreed = (kind: "shapes" | "stored"): ReadonlyArray<ClassShape> =>
    agreeOnItems(all, needed, {
      itemsOf: (one) => one[kind],
      keyOf: (one) => JSON.stringify(one),
    }).map(({ first }) => first)
  return { classes, shapes: agreed("shapes"), stored: agreed("stored"), replicas: [...all.keys()] }
}

function isClassData(data: ClassData): boolean {
  return typeof data.type === "string" && CLASS_DATA_KINDS.every((kind) => Number.isSafeInteger(data[kind]))
}
