// The parts of `Date` and `Temporal` that use the machine's time zone, as they behave on a machine in UTC.
// Replicas vote on the results. Change them only with `SEMANTICS_VERSION`.

type DateMethod = (date: Date, args: ReadonlyArray<unknown>) => unknown

const FIELDS = ["FullYear", "Month", "Date", "Hours", "Minutes", "Seconds"] as const

/** The replacement for each method of `Date` that uses local time. */
export const UTC_METHODS: Readonly<Record<string, DateMethod>> = {
  ...Object.fromEntries(FIELDS.flatMap((field) => [twinOf("get", field), twinOf("set", field)])),
  getDay: (date) => date.getUTCDay(),
  getYear: (date) => date.getUTCFullYear() - 1900,
  setYear(date, [given]) {
    const year = Math.trunc(Number(given))
    return date.setUTCFullYear(year >= 0 && year <= 99 ? 1900 + year : year)
  },
  getTimezoneOffset: (date) => (Number.isNaN(date.getTime()) ? Number.NaN : 0),
  toString: (date: Date) => format(date, `${DAY} ${TIME}`),
  toDateString: (date) => format(date, DAY),
  toTimeString: (date) => format(date, TIME),
}

function twinOf(verb: "get" | "set", field: (typeof FIELDS)[number]): [string, DateMethod] {
  const twin = Date.prototype[`${verb}UTC${field}`]
  return [`${verb}${field}`, (date, args) => Reflect.apply(twin, date, args)]
}

const DAY = "$1 $3 $2 $4"
const TIME = "$5 GMT+0000 (Coordinated Universal Time)"

function format(date: Date, pattern: string): string {
  return date.toUTCString().replace(/^(\w+), (\d+) (\w+) (\S+) (\S+) GMT$/, pattern)
}

/** The parts of `Temporal` that the guard uses. Node has it from version 26. */
export interface TemporalNamespace {
  readonly Now: object
  readonly Instant: {
    fromEpochMilliseconds(ms: number): { toZonedDateTimeISO(zone: unknown): ZonedDateTime }
  }
}

type ZonedDateTime = Record<"toPlainDateTime" | "toPlainDate" | "toPlainTime", () => unknown>

/** Returns the replacement for each function of `Temporal.Now`. */
export function utcNowOf({
  Instant,
}: TemporalNamespace): Readonly<Record<string, (nowMs: number, zone: unknown) => unknown>> {
  const instant = (nowMs: number) => Instant.fromEpochMilliseconds(Math.trunc(nowMs))
  const zoned = (nowMs: number, zone: unknown): ZonedDateTime => instant(nowMs).toZonedDateTimeISO(zone)
  return {
    instant,
    timeZoneId: () => "UTC",
    zonedDateTimeISO: zoned,
    plainDateTimeISO: (nowMs, zone) => zoned(nowMs, zone).toPlainDateTime(),
    plainDateISO: (nowMs, zone) => zoned(nowMs, zone).toPlainDate(),
    plainTimeISO: (nowMs, zone) => zoned(nowMs, zone).toPlainTime(),
  }
}

/** Returns an argument for `new Date` that means on every machine what `args` mean in UTC. */
export function utcArgumentOf(args: ReadonlyArray<unknown>): unknown {
  if (args.length > 1) return Reflect.apply(Date.UTC, undefined, args)
  const value = primitiveOf(args[0])
  return typeof value === "string" ? withZone(value) : value
}

/** Converts an object as `new Date` does, because the object may yield a string. */
function primitiveOf(value: unknown): unknown {
  if (typeof value !== "object" || value === null || isDate(value)) return value
  const convert: unknown = Reflect.get(value, Symbol.toPrimitive)
  if (typeof convert === "function") return convert.call(value, "default")
  return Date.prototype[Symbol.toPrimitive].call(value, "number") // the ordinary conversion, for any object
}

const { isDate } = process.getBuiltinModule("node:util").types

const ISO = /^(?:\d{4}|(?!-0{6})[+-]\d{6})(?:-(?:0[1-9]|1[0-2])(?:-(?:0[1-9]|[12]\d|3[01]))?)?(T.*)?$/is
const COMMENT = /\([^()]*\)/g
const ZONE_NAME = /(?<=\d.*)(?<![a-z])(?:(?:utc?|gmt|z)(?:\s*([+-]\d+(?::\d+)?))?|([ecmp][sd]t))(?![a-z])/
/** An offset follows a time. A hyphen directly after any other number is part of the date. */
const OFFSET = /((?:(?<=:\d.*)\+|(?<=:\d.*[\sm]|:[\d.]+)-)\d+(?::\d+)?)/
const ZONE = new RegExp(`${ZONE_NAME.source}|${OFFSET.source}`, "gis")

/**
 * Returns the text with an explicit zone at its end: its own zone, or else UTC. The engine obeys the last zone in a
 * text, so the result never depends on the machine, even for a format that this function misreads.
 */
export function withZone(text: string): string {
  const iso = ISO.exec(text)
  if (iso !== null) {
    if (iso[1] === undefined) return `${text}T00:00Z`
    return /(?:Z|[+-]\d\d:?\d\d)$/i.test(text) ? text : `${text}Z`
  }
  if (text.length > LEGACY_LENGTH_MAX) return ""
  let bare = text
  for (let before = ""; before !== bare;) [before, bare] = [bare, bare.replaceAll(COMMENT, " ")]
  bare = bare.split(/[(\0]/, 1).join("") // the engine reads no further
  const [, offset, name, bareOffset] = [...bare.matchAll(ZONE)].at(-1) ?? []
  return `${bare} ${name ?? `UTC${offset ?? bareOffset ?? ""}`}`
}

/** A longer text is an invalid date. The limit bounds the time that the patterns take. */
const LEGACY_LENGTH_MAX = 500
