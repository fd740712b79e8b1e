/** The built-in type of the rows that hold the pages of actors' tables. */
export const PAGE_TYPE = "lockstep/Page"

interface ActorName {
  readonly type: string
  readonly key: string
}

/** Returns the key of a page's row. Only the actor's key can contain NUL, so it comes last. */
export function pageKeyOf({ type, key }: ActorName, tree: number, page: number): string {
  return `${tree}.${page}\0${type}\0${key}`
}

/** The inverse of {@link pageKeyOf}. */
export function parsePageKey(pageKey: string): ActorName & { readonly tree: number; readonly page: number } {
  const start = pageKey.indexOf("\0")
  const end = pageKey.indexOf("\0", start + 1)
  const [tree = 0, page = 0] = pageKey.slice(0, start).split(".").map(Number)
  return { type: pageKey.slice(start + 1, end), key: pageKey.slice(end + 1), tree, page }
}
