export const UNKNOWN_CELL = "–"

export function formatCount(number: number | undefined): string {
  return number?.toLocaleString("en") ?? UNKNOWN_CELL
}

export function formatBytes(bytes: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"]
  const power = Math.max(
    0,
    units.findLastIndex((_, i) => bytes >= 1024 ** i),
  )
  return `${Number((bytes / 1024 ** power).toFixed(1))} ${units[power]}`
}

/** Returns a count with its noun, such as "1 batch" or "2 batches". */
export function formatCountOf(count: number, noun: string): string {
  return `${formatCount(count)} ${noun}${count === 1 ? "" : noun.endsWith("ch") ? "es" : "s"}`
}

/** Compares names in natural order: r2 sorts before r10. */
export function compareNames(a: string, b: string): number {
  return a.localeCompare(b, "en", { numeric: true })
}
