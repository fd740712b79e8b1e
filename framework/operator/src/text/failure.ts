/** Exit codes of the CLI, by kind of failure. */
export const EXIT_CODES = {
  failed: 1,
  /** Invalid arguments or an invalid manifest. */
  usage: 2,
  /** A precondition failed, and nothing was changed. */
  refused: 3,
  /** The command stopped partway. Running it again resumes the work. */
  unfinished: 4,
  diverged: 5,
} as const

/**
 * An expected error of a subcommand. `message` describes the problem, `next` tells the user what to do, and
 * `kind` selects the exit code.
 */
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

export function errorMessageOf(cause: unknown): string {
  return cause instanceof Error ? cause.message : String(cause)
}
