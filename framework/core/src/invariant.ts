/**
 * An internal assertion failed, which indicates a bug in Lockstep. Meant to crash the process, not to be
 * handled.
 */
export class InvariantViolated extends Error {
  override readonly name = "InvariantViolated"
}

export function invariant(condition: boolean, description: string): asserts condition {
  if (!condition) throw new InvariantViolated(`invariant violated: ${description}`)
}
