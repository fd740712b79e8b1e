/** What this replica's own disk holds is not what was written there. */
export class StoreDamaged extends Error {
  override readonly name = "StoreDamaged"
}
