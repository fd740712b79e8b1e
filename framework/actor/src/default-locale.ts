// Replicas vote on the remedies and the defaults in this file. Change them only with `SEMANTICS_VERSION`.

const LOCALE = "en-US"
const LOCALE_HINT = "name the locale"
export const ZONE_HINT = "use the UTC methods of Date, or name the time zone"

/** The arguments of a call that the engine takes from the machine if the caller omits them. */
export interface DefaultArguments {
  /** The advice for code that must not omit them. */
  readonly remedy: string
  areExplicit(args: ReadonlyArray<unknown>): boolean
  /** Returns the arguments with the defaults of commands in place of the machine's. */
  fill(args: ReadonlyArray<unknown>): ReadonlyArray<unknown>
}

/** An Intl constructor, such as `Intl.Collator`. */
interface HasLocales {
  readonly supportedLocalesOf: (locales: string | ReadonlyArray<string>) => ReadonlyArray<string>
  readonly prototype: object
}

export function hasLocales(value: unknown): value is HasLocales {
  return typeof value === "function" && "supportedLocalesOf" in value
}

/**
 * Describes the locale at `index` of a call's arguments. It is explicit only if `service` supports it, because Intl
 * falls back to the machine's locale if the locale is missing (`undefined`, `[]`) or unknown.
 */
export function localeArgument(service: HasLocales, index: number): DefaultArguments {
  let known: string | undefined // the last valid locale; a sort repeats it
  const areExplicit = (args: ReadonlyArray<unknown>): boolean => {
    const locales = args[index]
    if (locales === undefined || locales === known) return locales !== undefined
    const isKnown = service.supportedLocalesOf(locales as string).length > 0 // other types throw, as the call would
    if (isKnown && typeof locales === "string") known = locales
    return isKnown
  }
  const fill = (args: ReadonlyArray<unknown>): ReadonlyArray<unknown> =>
    areExplicit(args) ? args : Object.assign([...args], { [index]: LOCALE })
  return { remedy: LOCALE_HINT, areExplicit, fill }
}

const DATE_LOCALE = localeArgument(Intl.DateTimeFormat, 0)

/** The arguments of the calls that format a date: a locale, and options with a time zone. */
export const LOCALE_AND_ZONE: DefaultArguments = {
  remedy: ZONE_HINT,
  areExplicit: (args) => DATE_LOCALE.areExplicit(args) && hasZone(args[1]),
  fill(args) {
    const [locales, options] = DATE_LOCALE.fill(args)
    if (options === null || hasZone(options)) return [locales, options] // the call throws for null
    return [locales, { __proto__: Object(options), timeZone: "UTC" }]
  },
}

/** Describes the arguments of `toLocaleString()` in the class of `Temporal` that has this name. */
export function temporalDefaultsOf(name: string): DefaultArguments {
  if (name === "Duration") return localeArgument(Reflect.get(Intl, "DurationFormat") ?? Intl.NumberFormat, 0)
  // A ZonedDateTime rejects a time zone. V8 formats even a plain value through one.
  return name === "ZonedDateTime" ? DATE_LOCALE : LOCALE_AND_ZONE
}

function hasZone(options: unknown): boolean {
  return (
    typeof options === "object" && options !== null && "timeZone" in options && options.timeZone !== undefined
  )
}
