// Names and keys travel in the query, because a browser would resolve a key such as ".." in a path.

/** Identifies an actor. `type` is the name of its class. */
export interface ActorAddress {
  readonly type: string
  readonly key: string
}

/** Returns the address of a view. Empty and undefined parameters are left out. */
export function linkTo(path: string, query: Readonly<Record<string, string | number | undefined>>): string {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== "")
  const search = new URLSearchParams(given.map(([name, value]): [string, string] => [name, String(value)]))
  return search.size === 0 ? path : `${path}?${search.toString()}`
}

export function linkToClass(type: string): string {
  return linkTo("/actors", { class: type })
}

export function linkToActor(
  { type, key }: ActorAddress,
  query: Readonly<Record<string, string>> = {},
): string {
  return linkTo("/actor", { class: type, key, ...query })
}

export function linkToRun(id: string, query: Readonly<Record<string, string | number>> = {}): string {
  return linkTo("/run", { id, ...query })
}

export function linkToTrace(id: string): string {
  return linkTo("/trace", { id })
}

export function linkToDissent(
  group: string,
  at: { readonly partition: number; readonly seq: number },
): string {
  return linkTo("/dissent", { group, partition: at.partition, entry: at.seq })
}

/** The parameters of a view's address. */
export type Query = Readonly<Record<string, string | undefined>>
