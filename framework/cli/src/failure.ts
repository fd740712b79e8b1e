/** How the program ends, where that is not with 0. */
export const EXIT_CODES = {
  failed: 1,
  /** Also a manifest that is wrong. */
  usage: 2,
  /** Nothing was changed. */
  refused: 3,
  /** The same command goes on where this one ended. */
  unfinished: 4,
  diverged: 5,
} as const

/** Why a verb has not done what it was told: what happened and why, and what to type or do next. */
export class Failure extends Error {
  override readonly name = "Failure"
  readonly kind: keyof typeof EXIT_CODES
  readonly next: string

  constructor(kind: keyof typeof EXIT_CODES, message: string, next: string) {
    super(message)
    this.kind = kind
    this.next = next
  }
}

/** In words. */
export function reasonOf(cause: unknown): string {
  return cause instanceof Error ? cause.message : String(cause)
}
