/**
 * A replication mode, as passed to `@Replicated`. Data only: the replication package extends this type and
 * implements the behaviour.
 */
export interface Mode {
  /**
   * The mode's identifier. It equals the name of the folder that implements the mode in the replication
   * package.
   */
  readonly kind: string
  /** The minimum number of replicas that must host a class with this mode. */
  readonly replicas: number
  readonly traits: ModeTraits
  /** Whether a replica stores whole checkpoints or `"shards"`, from which it cannot read a row. */
  readonly storage?: "copies" | "shards"
  /**
   * Whether classes of this mode can have `messaging: true`. `quorum` is the number of replicas that must send
   * the same message before it is believed. `refusal` is the reason why they cannot. Default: they cannot.
   */
  readonly messaging?: { readonly quorum: number } | { readonly refusal: string }
}

/**
 * The properties in which replication modes differ. Code outside a mode's implementation must test these
 * properties, and never the mode's `kind`.
 */
export interface ModeTraits {
  /**
   * The replicas that execute a command.
   *
   * - `"all"`: every replica. The command must be synchronous and depend only on its arguments, state and
   *   context.
   * - `"primary"`: the primary, which replicates the result to the others.
   * - `"any"`: the replica that receives the request, which replicates the result to the others.
   */
  readonly executes: "all" | "primary" | "any"
  /**
   * The evidence that a client needs before it accepts a command's outcome.
   *
   * - `"votes"`: enough replicas report the same outcome.
   * - `"primary"`: the primary reports the outcome.
   * - `"quorum"`: a quorum of replicas has stored the write.
   */
  readonly decides: "votes" | "primary" | "quorum"
  /**
   * The consistency levels that a query may request. `"linearizable"` sees every completed command,
   * `"bounded"` may be stale by a given number of milliseconds, and `"eventual"` may be arbitrarily stale.
   */
  readonly reads: ReadonlyArray<ReadConsistency>
}

export type ReadConsistency = "linearizable" | "bounded" | "eventual"
