import { endOfMatch } from "./sticky-match.ts"
import { BadValue } from "./value.ts"

// `JSON.parse` needs a whole document, rounds numbers, and has no limits. These functions find the text of each value.

/** The JSON form takes up to three levels for each of a value's 64. */
const DEPTH_MAX = 256
const CONTAINERS_MAX = 1_000_000

/** Measures the value at `start`, and does not validate it. An unfinished one ends with the text. */
export function scanJson(
  text: string,
  start: number,
): { readonly end: number; readonly isTooComplex: boolean } {
  if (!'"[{'.includes(text.charAt(start)))
    return { end: endOfMatch(/.[^\s,\]}]*/sy, text, start), isTooComplex: false }
  let [at, depth, containers, isInString, isTooComplex] = [start, 0, 0, false, false]
  do {
    const character = text[at++]
    if (character === '"') isInString = !isInString
    else if (isInString) at += character === "\\" ? 1 : 0
    else if (character === "]" || character === "}") depth--
    else if (
      (character === "[" || character === "{") &&
      (++depth > DEPTH_MAX || ++containers > CONTAINERS_MAX)
    )
      isTooComplex = true
  } while (at < text.length && (isInString || depth > 0))
  return { end: Math.min(at, text.length), isTooComplex }
}

/** Throws {@link BadValue} if parsing the trimmed text would take too much memory. */
export function checkJsonLimits(name: string, text: string): void {
  if (text.length > DEPTH_MAX && scanJson(text, 0).isTooComplex)
    throw new BadValue(`${name} has more than ${DEPTH_MAX} levels, or more than a million arrays and objects`)
}

/** Yields the name and the text of each member of a valid JSON object. */
export function* membersOf(text: string): Generator<readonly [string, string], undefined> {
  const next = (from: number): number => endOfMatch(/[\s,:]*/y, text, from)
  for (let at = next(1); text[at] === '"';) {
    const nameEnd = scanJson(text, at).end
    const start = next(nameEnd)
    const { end } = scanJson(text, start)
    yield [JSON.parse(text.slice(at, nameEnd)), text.slice(start, end)]
    at = next(end)
  }
}
