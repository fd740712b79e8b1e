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
  const plural = noun.endsWith("ch") ? `${noun}es` : `${noun.replace(/(?<=[^aeiou])y$/, "ie")}s`
  return `${formatCount(count)} ${count === 1 ? noun : plural}`
}

/** Compares names in natural order: r2 sorts before r10. */
export function compareNames(a: string, b: string): number {
  return a.localeCompare(b, "en", { numeric: true })
}

/** Lists numbers in ascending order, such as "0–3, 7". */
export function formatRanges(numbers: ReadonlyArray<number>): string {
  const sorted = [...new Set(numbers)].toSorted((a, b) => a - b)
  const lasts = sorted.filter((number, i) => sorted[i + 1] !== number + 1)
  const firsts = sorted.filter((number, i) => sorted[i - 1] !== number - 1)
  return firsts.map((first, i) => (first === lasts[i] ? first : `${first}–${lasts[i]}`)).join(", ")
}

export function formatPercent(share: number | undefined): string {
  return share === undefined ? UNKNOWN_CELL : `${Math.round(100 * share)}%`
}

export function sumOf(numbers: ReadonlyArray<number>): number {
  return numbers.reduce((sum, number) => sum + number, 0)
}

const PARTITION_NUMBER = /(?<=\bpartition )\d+/

/** Merges three or more findings that differ only in their partition, because one fault may affect hundreds. */
export function mergeAcrossPartitions<Finding extends { readonly found: string }>(
  findings: ReadonlyArray<Finding>,
): ReadonlyArray<Finding> {
  const alike = Map.groupBy(findings, ({ found }) => found.replace(PARTITION_NUMBER, ""))
  return [...alike.values()].flatMap((same) => {
    const [first, ...others] = same
    const numbers = others.flatMap(({ found }) => PARTITION_NUMBER.exec(found)?.map(Number) ?? [])
    if (first === undefined || numbers.length < 2) return same
    return Object.assign({}, first, {
      found: `${first.found} (likewise partitions ${formatRanges(numbers)})`,
    })
  })
}
