/** A rule that a run broke. */
export interface Failure {
  /** Which rule: a name that stays, so that shrinking can tell one failure from another. */
  readonly rule: string
  readonly detail: string
}

/** What the checkers say of a run, and what they looked at. */
export interface Judgement {
  readonly failures: ReadonlyArray<Failure>
  readonly answered: number
  readonly failed: number
  readonly indeterminate: number
  /** Calls per checker. */
  readonly checked: {
    readonly order: number
    readonly linearizability: number
    readonly convergence: number
    readonly tail: number
    /** Queries that may be old. */
    readonly freshness?: number
  }
  /** How often each documented limit of the mode explained what would otherwise break a rule. */
  readonly excused?: Readonly<Record<string, number>>
  /** What became of primaries, where there are such. */
  readonly primaries: Readonly<Record<string, number>>
  /** Keys whose history was too entangled for the step budget. */
  readonly outOfSteps: number
}
