import { quote, Refusal } from "./problem.ts"
import { decode } from "./url.ts"

/** Returns a URL's query parameters. Unlike `URLSearchParams`, refuses malformed text and repeated names. */
export function queryOf(url: string): ReadonlyMap<string, string> {
  const parameters = new Map<string, string>()
  for (const [name, [text = "", ...others]] of queryListsOf(url)) {
    if (others.length > 0) throw repeatedRefusal(name)
    parameters.set(name, text)
  }
  return parameters
}

/** Returns the text of each occurrence of a URL's query parameters. Refuses malformed text. */
export function queryListsOf(url: string): ReadonlyMap<string, ReadonlyArray<string>> {
  const start = url.indexOf("?")
  if (start === -1) return NO_PARAMETERS
  const parameters = new Map<string, Array<string>>()
  for (const pair of url
    .slice(start + 1)
    .replaceAll("+", " ")
    .split("&")) {
    if (pair === "") continue
    const [name = "", ...value] = pair.split("=").map(decode)
    const texts = parameters.get(name) ?? []
    texts.push(value.join("="))
    parameters.set(name, texts)
  }
  return parameters
}

export function repeatedRefusal(name: string): Refusal {
  return new Refusal(
    "InvalidRequest",
    `The query parameter ${quote(name)} is repeated. Give it once, and an array as JSON, such as [1,2].`,
  )
}

/** Throws if the query has a parameter that is not in `known`. */
export function checkQueryNames(query: ReadonlyMap<string, string>, known: ReadonlyArray<string>): void {
  const unknown = [...query.keys()].find((name) => !known.includes(name))
  if (unknown !== undefined)
    throw new Refusal(
      "InvalidRequest",
      `The query parameter ${quote(unknown)} is unknown. Choose from: ${known.join(", ")}.`,
    )
}

const NO_PARAMETERS: ReadonlyMap<string, never> = new Map<string, never>()
