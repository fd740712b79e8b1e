/** A deliberate bug: one place of one source file, changed while it is loaded. It never exists in a build. */
export interface Mutant {
  readonly name: string
  /** What would go wrong. */
  readonly bug: string
  readonly file: string
  readonly find: string
  readonly replace: string
  /** A world that shows it, and in little time: the gate begins with this one. */
  readonly seed: number
  /** The simulator must find it within this many worlds, from there on and from the first one on. */
  readonly seedsMax: number
  /** The mode whose worlds must show it. Default: the state machine. */
  readonly mode?: "primary-backup" | "multi-master" | "leaderless"
}
