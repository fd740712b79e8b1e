import type { ReplicaStatus } from "@lockstep/replication"

/** Interval, in log positions, at which the checker compares the replicas' state digests. */
const DIGEST_EVERY = 32

interface ComparedState {
  readonly seq: number
  readonly isCheckpoint: boolean
}

/**
 * Checks that all non-faulty replicas agree at each log position. Compares their cumulative log hashes, lists
 * of voting replicas, state digests and checkpoints.
 */
export class AgreementChecker {
  /** The disagreements found so far. Those about states have a position. */
  readonly #found: Array<{ readonly detail: string; readonly state?: ComparedState }> = []
  readonly #chains = new Map<number, string>()
  /** The list of voting replicas in each membership epoch, as first reported by any replica. */
  readonly #voters = new Map<number, string>()
  /** The first state digest that any replica reported, keyed by log position and build. */
  readonly #digests = new Map<string, string>()
  readonly #checkpoints = new Map<number, string>()
  /** Latest checkpoint of each possibly faulty replica, by replica index. */
  readonly #suspects = new Map<number, { readonly seq: number; readonly state: string }>()

  /** Describes the disagreements, except those about the states for which `mayDiffer` is true. */
  disagreements(mayDiffer: (state: ComparedState) => boolean = () => false): ReadonlyArray<string> {
    return this.#found
      .filter(({ state }) => state === undefined || !mayDiffer(state))
      .map(({ detail }) => detail)
  }

  /**
   * The possibly faulty replicas whose latest checkpoint differs from the correct replicas' checkpoint at the
   * same log position. Each item holds the replica's index and that position.
   */
  get divergedReplicas(): ReadonlyArray<readonly [index: number, seq: number]> {
    return [...this.#suspects].flatMap(([index, { seq, state }]) => {
      const right = this.#checkpoints.get(seq)
      return right === undefined || right === state ? [] : [[index, seq] as const]
    })
  }

  /**
   * Records the latest checkpoint of a possibly faulty replica. `divergedReplicas` compares this checkpoint
   * with the checkpoints of the correct replicas.
   */
  recordSuspectCheckpoint(index: number, seq: number, state: string): void {
    this.#suspects.set(index, { seq, state })
  }

  /**
   * Checks that a non-faulty replica's checkpoint at log position `seq` equals the other non-faulty replicas'
   * checkpoints at that position. The replica may have taken the checkpoint itself or fetched it from a peer.
   */
  checkpoint(seq: number, state: string): void {
    const known = this.#checkpoints.get(seq)
    if (known === undefined) this.#checkpoints.set(seq, state)
    else if (known !== state)
      this.#found.push({
        state: { seq, isCheckpoint: true },
        detail: `the replicas' checkpoints differ at log position ${seq}`,
      })
  }

  /**
   * Checks one non-faulty replica's status against the statuses seen earlier. Replicas at the same log
   * position must have the same cumulative log hash and membership epoch. Replicas in the same epoch must
   * have the same list of voting replicas.
   */
  log({ applied: seq, chain, roster }: ReplicaStatus): void {
    const known = this.#chains.get(seq)
    const actual = `${chain} in ${roster.epoch}`
    if (known === undefined) this.#chains.set(seq, actual)
    else if (known !== actual)
      this.#found.push({
        detail: `the replicas' log hash chains or roster epochs differ at log position ${seq}`,
      })
    const voters = roster.voters.join()
    const others = this.#voters.get(roster.epoch)
    if (others === undefined) this.#voters.set(roster.epoch, voters)
    else if (others !== voters)
      this.#found.push({ detail: `the replicas' voter lists differ in roster epoch ${roster.epoch}` })
  }

  /**
   * Checks that correct replicas have the same state digest at the same log position. Call this only in
   * replication modes where the log alone determines a replica's state.
   */
  state(status: ReplicaStatus): void {
    const { applied: seq } = status
    if (seq % DIGEST_EVERY !== 0) return
    const digest = status.stateDigest()
    const place = `${seq} ${status.build?.own ?? ""} ${status.build?.since ?? ""}`
    const knownDigest = this.#digests.get(place)
    if (knownDigest === undefined) this.#digests.set(place, digest)
    else if (knownDigest !== digest)
      this.#found.push({
        state: { seq, isCheckpoint: false },
        detail: `the replicas' states differ at log position ${seq}`,
      })
  }
}
