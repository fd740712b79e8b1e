/** A replacement of the source code from `start` up to `end`. */
export interface Edit {
  readonly start: number
  readonly end: number
  readonly text: string
}

/** Applies edits that do not overlap. An insertion goes before a replacement at the same position. */
export function applyEdits(source: string, edits: ReadonlyArray<Edit>): string {
  const sorted = edits.toSorted((a, b) => a.start - b.start || a.end - b.end)
  const parts = sorted.map(({ start, text }, i) => source.slice(sorted[i - 1]?.end ?? 0, start) + text)
  return parts.join("") + source.slice(sorted.at(-1)?.end ?? 0)
}
