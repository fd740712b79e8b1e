import {
  type BaggageEntry,
  baggageEntryMetadataFromString,
  type Context,
  propagation,
} from "@opentelemetry/api"

/**
 * Maximum number of baggage entries sent with one call. W3C Baggage requires platforms to propagate at least
 * this many entries, and at least `BAGGAGE_LENGTH_MAX` characters.
 */
export const BAGGAGE_ENTRIES_MAX = 64
export const BAGGAGE_LENGTH_MAX = 8192

const NAME = /^[!#$%&'*+.^_`|~0-9A-Za-z-]+$/
const MEMBER = /^([!#$%&'*+.^_`|~0-9A-Za-z-]+)=([!#-+\--:<-[\]-~]*)(?:;([ -+\--~]*))?$/
const METADATA = /^[ -+\--~]+$/

/** Throws a TypeError if a name is not a valid W3C Baggage key, or if there are too many names. */
export function checkBaggageNames(names: ReadonlyArray<string>): void {
  for (const name of names)
    if (!NAME.test(name))
      throw new TypeError(
        `Invalid baggage name ${JSON.stringify(name)}. Use only letters, digits and !#$%&'*+-.^_\`|~`,
      )
  if (names.length > BAGGAGE_ENTRIES_MAX)
    throw new TypeError(
      `The baggage option lists ${names.length} names, but at most ${BAGGAGE_ENTRIES_MAX} are allowed`,
    )
}

/**
 * Encodes the named baggage entries in W3C header format. Entries that would exceed the length limit are
 * omitted; earlier names take priority.
 */
export function encodeBaggage(context: Context, names: ReadonlyArray<string>): string {
  const baggage = names.length === 0 ? undefined : propagation.getBaggage(context)
  if (baggage === undefined) return ""
  let text = ""
  for (const name of names) {
    const member = memberOf(name, baggage.getEntry(name))
    const longer = text === "" ? member : `${text},${member}`
    if (member !== "" && longer.length <= BAGGAGE_LENGTH_MAX) text = longer
  }
  return text
}

/**
 * Adds the baggage encoded in `text` to a context. Returns the context unchanged if `text` is empty or
 * malformed.
 */
export function withBaggage(context: Context, text: string): Context {
  const entries = entriesOf(text)
  return entries === undefined ? context : propagation.setBaggage(context, propagation.createBaggage(entries))
}

function memberOf(name: string, entry: BaggageEntry | undefined): string {
  if (entry === undefined || !String(entry.value).isWellFormed()) return ""
  const member = `${name}=${encodeURIComponent(entry.value)}`
  const metadata = String(entry.metadata ?? "")
  return METADATA.test(metadata) ? `${member};${metadata}` : member
}

function entriesOf(text: string): Record<string, BaggageEntry> | undefined {
  if (text === "" || text.length > BAGGAGE_LENGTH_MAX) return undefined
  const members = text.split(",")
  if (members.length > BAGGAGE_ENTRIES_MAX) return undefined
  const entries: Array<[string, BaggageEntry]> = []
  for (const member of members) {
    const [, name, encoded, metadata] = MEMBER.exec(member) ?? []
    const value = encoded === undefined ? undefined : decoded(encoded)
    if (name === undefined || value === undefined) return undefined
    const more = metadata === undefined ? {} : { metadata: baggageEntryMetadataFromString(metadata) }
    entries.push([name, { value, ...more }])
  }
  return Object.fromEntries(entries)
}

function decoded(text: string): string | undefined {
  try {
    return decodeURIComponent(text)
  } catch {
    return undefined
  }
}
