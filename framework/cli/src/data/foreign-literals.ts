// Each function rewrites another tool's notation as JSON text, and leaves any other text for the parser to refuse.

/** No longer cell fits into an actor, and the patterns below need stack space for each character of a string. */
const LENGTH_MAX = 1024 * 1024

/** Rewrites MongoDB's Extended JSON. No pattern matches inside a string, because quotes are escaped there. */
export function withoutMongoTags(text: string): string {
  if (!text.includes('"$')) return text
  return text
    .replaceAll(/\{\s*"\$date":\s*\{\s*"\$numberLong":\s*"(-?\d{1,15})"\s*\}\s*\}/g, (_, ms) =>
      JSON.stringify({ $date: new Date(Number(ms)) }),
    )
    .replaceAll(/\{\s*"\$(?:oid|numberDecimal)":\s*("[\w.+-]*")\s*\}/g, "$1")
    .replaceAll(/\{\s*"\$number(?:Int|Long|Double)":\s*"(-?\d[\d.eE+-]*)"\s*\}/g, "$1")
    .replaceAll(/\{\s*"\$numberDouble":/g, '{"$$number":')
    .replaceAll(
      /\{\s*"\$binary":\s*\{\s*"base64":\s*("[\w+/=]*"),\s*"subType":\s*"\w+"\s*\}\s*\}/g,
      '{"$$bytes":$1}',
    )
}

const PYTHON_WORDS: Readonly<Record<string, string>> = { True: "true", False: "false", None: "null" }

/** Rewrites a list or a dictionary as pandas prints it. Valid JSON keeps its meaning. */
export function jsonOfPython(text: string): string {
  if (text.length > LENGTH_MAX || !/^[[{]/.test(text) || !/'|True|False|None/.test(text)) return text
  return text.replaceAll(
    /(["'])((?:\\.|(?!\1)[^\\])*)(\1?)|True|False|None/gs,
    (word, _, inner: string, close) => {
      if (!close) return PYTHON_WORDS[word] ?? word
      return `"${inner.replaceAll(/\\.|"/g, (part) => ({ '"': '\\"', "\\'": "'", "\\x": "\\u00" })[part] ?? part)}"`
    },
  )
}

/** Returns the items of a flat PostgreSQL array such as `{a,"b c",NULL}`, or undefined if the text is none. */
export function itemsOfPostgresArray(text: string): ReadonlyArray<string | null> | undefined {
  if (text === "{}") return []
  if (text.length > LENGTH_MAX || !text.startsWith("{") || text.startsWith("{'")) return undefined
  const items = [...text.slice(1).matchAll(/(?:"((?:\\.|[^"\\])*)"|([^\s"{},]+))(,|\}$)/gsy)]
  if (items.at(-1)?.[3] !== "}") return undefined
  return items.map(([, inner = "", bare]) =>
    bare === "NULL" ? null : (bare ?? inner.replaceAll(/\\(.)/gs, "$1")),
  )
}
