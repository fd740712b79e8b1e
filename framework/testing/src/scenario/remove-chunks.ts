/**
 * Generates shrinking candidates by removing one chunk of `items` at a time: first the whole list, then each
 * half, each quarter, and so on down to single items. `make` builds a candidate from the remaining items.
 */
export function* shrinkByRemovingChunks<Item, Smaller>(
  items: ReadonlyArray<Item>,
  make: (left: ReadonlyArray<Item>) => Smaller,
): Generator<Smaller> {
  for (let size = items.length; size >= 1; size = Math.floor(size / 2))
    for (let at = 0; at < items.length; at += size)
      yield make([...items.slice(0, at), ...items.slice(at + size)])
}
