/** Halves of a list taken out, then quarters, down to single items. */
export function* without<Item, Smaller>(
  items: ReadonlyArray<Item>,
  make: (left: ReadonlyArray<Item>) => Smaller,
): Generator<Smaller> {
  for (let size = items.length; size >= 1; size = Math.floor(size / 2))
    for (let at = 0; at < items.length; at += size)
      yield make([...items.slice(0, at), ...items.slice(at + size)])
}
