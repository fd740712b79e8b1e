/** A deliberate bug: one change to one source file, applied at load time. It never exists in a build. */
export interface Mutant {
  readonly name: string
  /** A description of the bug. */
  readonly bug: string
  readonly file: string
  readonly find: string
  readonly replace: string
  /** A seed that exposes the bug quickly. The mutation test starts with it. */
  readonly seed: number
  /** The simulator must find the bug within this many worlds, both from `seed` and from seed 0. */
  readonly seedsMax: number
  /** The mode whose worlds must expose the bug. Default: the state machine. */
  readonly mode?:
    | "primary-backup"
    | "multi-master"
    | "leaderless"
    | "linked-groups"
    | "workflows"
    | "new-builds"
    | "slow-cutover"
    | "service"
    | "values"
    | "moves"
    | "primary-backup-moves"
    | "primary-backup-splits"
    | "splits"
  /** If true, the worlds have rate limits. */
  readonly rateLimited?: true
  /** If true, the worlds have calls that exceed the limit of the watchdog. */
  readonly stuckCalls?: true
  /** If true, replicas start on empty folders. */
  readonly unmounted?: true
  /** If true, the classes have tables. */
  readonly tables?: true
  /** If true, the classes have transactions. */
  readonly transactions?: true
}
