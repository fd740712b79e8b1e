import { fromJson } from "@lockstep/runtime/dynamic"

/** The order of a date that ends with its year, or the unit of a number that counts from 1970. */
export type DateStyle = "mdy" | "dmy" | "seconds" | "milliseconds"

const MONTHS = "january february march april may june july august september october november december".split(
  " ",
)
const TIME = String.raw`(?:(?:T|,?\s)(?<hour>\d\d?):(?<minute>\d\d)(?<second>:\d\d(?:\.\d+)?)?\s?(?<half>[AP]M)? ?(?:Z|UTC|(?<zone>[+-]\d\d):?(?<zoneMinute>\d\d)?)?)?`
const FORMS = [
  String.raw`(?<year>\d{4}|[+-]\d{6})[-/.](?<month>\d\d?)[-/.](?<day>\d\d?)`,
  String.raw`(?<left>\d\d?)[-/.](?<right>\d\d?)[-/.](?<year>\d{4})`,
  String.raw`(?<day>\d\d?)[- ](?<name>[a-z]{3,9})[- ](?<year>\d{4})`,
  String.raw`(?<name>[a-z]{3,9}) (?<day>\d\d?),? (?<year>\d{4})`,
].map((day) => new RegExp(`^${day}${TIME}$`, "i"))

/**
 * Returns undefined if the text is no date in this style. A time without a zone is in UTC, so that the result does not
 * depend on the machine.
 */
export function dateOfText(text: string, style?: DateStyle): unknown {
  if ((style === "seconds" || style === "milliseconds") && /^-?\d+(\.\d+)?$/.test(text)) {
    const date = new Date(Math.round(Number(text) * (style === "seconds" ? 1000 : 1)))
    return Number.isNaN(date.getTime()) ? undefined : date
  }
  const parts = FORMS.find((form) => form.test(text))?.exec(text)?.groups
  if (parts === undefined) return undefined
  const { year, left, right, name, half, hour = "0", minute = "00", second = ":00" } = parts
  const [month = parts["month"], day = parts["day"]] =
    style === "mdy" ? [left, right] : style === "dmy" ? [right, left] : []
  const named = name && MONTHS.findIndex((whole) => whole.startsWith(name.toLowerCase())) + 1
  if (half !== undefined && Number(hour) > 12) return undefined
  const hours = half === undefined ? hour : (Number(hour) % 12) + (/p/i.test(half) ? 12 : 0)
  const [mm, dd, hh] = [month ?? named, day, hours].map((part) => String(part).padStart(2, "0"))
  const zone = `${parts["zone"] ?? "+00"}:${parts["zoneMinute"] ?? "00"}`
  try {
    return fromJson({ $date: `${year}-${mm}-${dd}T${hh}:${minute}${second}${zone}` })
  } catch {
    return undefined
  }
}

export function isLikeDate(text: string): boolean {
  return (dateOfText(text, "mdy") ?? dateOfText(text, "dmy")) !== undefined
}

/** Returns a sentence on how to import a text that {@link dateOfText} has refused, or else the empty string. */
export function dateAdviceOf(text: string): string {
  if (/^\d\d?[-/.]\w{1,3}[-/.]\d\d\b/.test(text)) return ". Write the year with four digits"
  if (/^\d{5}([.,]\d+)?$/.test(text)) return ". In a spreadsheet, format the column as dates"
  if (/^-?\d+(\.\d+)?$/.test(text))
    return ". If it counts from 1970, pass --dates milliseconds or --dates seconds"
  const styles = (["mdy", "dmy"] as const).filter((style) => dateOfText(text, style) !== undefined)
  const options = styles.map(
    (style) => `--dates ${style} if the ${style === "mdy" ? "month" : "day"} comes first`,
  )
  return styles.length === 0 ? "" : `. Pass ${options.join(", or ")}`
}
