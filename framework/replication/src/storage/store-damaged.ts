/** Thrown when the data on this replica's disk differs from what was written. */
export class StoreDamaged extends Error {
  override readonly name = "StoreDamaged"
}
