// A faulty replica can say anything, and can say it twice. Answers therefore come as a map by replica.

/** Returns the first answer that at least `quorum` replicas give. By default, answers are compared as JSON. */
export function agree<Answer>(
  answers: ReadonlyMap<string, Answer>,
  quorum: number,
  isSame?: (a: Answer, b: Answer) => boolean,
): Answer | undefined {
  return groupEqual(answers, isSame).find(({ replicas }) => replicas.size >= quorum)?.first
}

/** Answers that count as equal. */
export interface EqualAnswers<Answer> {
  readonly first: Answer
  /** Each replica's own answer. */
  readonly replicas: ReadonlyMap<string, Answer>
}

/** Splits the answers into sets of equal ones, in the order of their first members. */
export function groupEqual<Answer>(
  answers: ReadonlyMap<string, Answer>,
  isSame: (a: Answer, b: Answer) => boolean = (a, b) => JSON.stringify(a) === JSON.stringify(b),
): ReadonlyArray<EqualAnswers<Answer>> {
  const sets: Array<{ readonly first: Answer; readonly replicas: Map<string, Answer> }> = []
  for (const [replica, answer] of answers) {
    const set = sets.find(({ first }) => isSame(first, answer))
    if (set === undefined) sets.push({ first: answer, replicas: new Map([[replica, answer]]) })
    else set.replicas.set(replica, answer)
  }
  return sets
}

/** Returns the items whose key at least `quorum` replicas list. Of one replica's items with a key, the last counts. */
export function agreeOnItems<Answer, Item>(
  answers: ReadonlyMap<string, Answer>,
  quorum: number,
  {
    itemsOf,
    keyOf,
  }: { readonly itemsOf: (answer: Answer) => Iterable<Item>; readonly keyOf: (item: Item) => string },
): ReadonlyArray<EqualAnswers<Item>> {
  const byKey = new Map<string, Map<string, Item>>()
  for (const [replica, answer] of answers)
    for (const item of itemsOf(answer))
      byKey.set(keyOf(item), (byKey.get(keyOf(item)) ?? new Map<string, Item>()).set(replica, item))
  return [...byKey.values()].flatMap((replicas) => {
    const [first] = replicas.values()
    return first !== undefined && replicas.size >= quorum ? [{ first, replicas }] : []
  })
}

/** Returns a part of each replica's answer. Leaves out the replicas for which `partOf` returns undefined. */
export function mapAnswers<Answer, Part>(
  answers: ReadonlyMap<string, Answer>,
  partOf: (answer: Answer) => Part | undefined,
): ReadonlyMap<string, Part> {
  const parts = new Map<string, Part>()
  for (const [replica, answer] of answers) {
    const part = partOf(answer)
    if (part !== undefined) parts.set(replica, part)
  }
  return parts
}
