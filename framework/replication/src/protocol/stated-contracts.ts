import type { Mode, ReplicaId } from "@lockstep/core"
import { type Contract, decodeContract, type ModeContract } from "./contract.ts"

/**
 * The contracts that a group's replicas have stated to one caller, and what follows from them if some are
 * lies. A replica has stated its contract, or is absent (the server reports no listener: it is down, or of a
 * release without contracts), or is unknown. Silence never counts as absence, so no timeout lowers a quorum.
 */
export class StatedContracts {
  readonly #founders: number
  readonly #stated = new Map<ReplicaId, { readonly bytes: Buffer; readonly contract: Contract }>()
  /** Disjoint from `#stated`: a statement outlives its replica's process. */
  readonly #absent = new Set<ReplicaId>()
  #revision = 0

  /** `founders`: how many replicas the group was created with. */
  constructor(founders: number) {
    this.#founders = founders
  }

  /** Changes whenever a conclusion may have changed. */
  get revision(): number {
    return this.#revision
  }

  /** Replaces the replica's earlier statement. Malformed bytes are ignored. */
  state(replica: ReplicaId, bytes: Uint8Array): void {
    if (this.#stated.get(replica)?.bytes.equals(bytes) === true) return
    const contract = decodeContract(bytes)
    if (contract === undefined) return
    this.#stated.set(replica, { bytes: Buffer.from(bytes), contract })
    this.#absent.delete(replica)
    this.#revision++
  }

  markAbsent(replica: ReplicaId): void {
    if (this.#isKnown(replica)) return
    this.#absent.add(replica)
    this.#revision++
  }

  /** If this replica was absent, others may have started too: all absences are dropped. Returns whether so. */
  markRunning(replica: ReplicaId): boolean {
    if (!this.#absent.has(replica)) return false
    this.#absent.clear()
    this.#revision++
    return true
  }

  /** Whether every voter is accounted for, or a majority states the same. */
  isSettled(voters: ReadonlyArray<ReplicaId>): boolean {
    const stated = voters.flatMap((voter) => this.#stated.get(voter) ?? [])
    const { count } = mostCommon(stated, (a, b) => a.bytes.equals(b.bytes))
    return count >= majorityOf(voters) || voters.every(this.#isKnown)
  }

  /**
   * How many equal votes a call to this class needs: the largest f+1 that a group of this size can have and
   * that is not ruled out. A quorum q is ruled out when q voters (or a majority) state a smaller one, since at
   * most q-1 would lie; or when all voters are accounted for and none states as much.
   */
  votesFor(type: string, voters: ReadonlyArray<ReplicaId>): number {
    const stated = this.#contractsOf(voters).map((contract) => quorumIn(contract, type))
    const isComplete = voters.every(this.#isKnown)
    const votesMax = Math.min(voters.length, Math.ceil(Math.max(this.#founders, voters.length) / 2))
    for (let votes = votesMax; votes > 1; votes--) {
      const smaller = stated.filter((quorum) => quorum < votes).length
      const isRuledOut =
        smaller >= Math.min(votes, majorityOf(voters)) || (isComplete && smaller === stated.length)
      if (!isRuledOut) return votes
    }
    return 1
  }

  /** The mode of each voter that has stated one. Only a state machine's classes can differ in their rules. */
  modesOf(voters: ReadonlyArray<ReplicaId>): ReadonlyArray<ModeContract> {
    return this.#contractsOf(voters).flatMap(({ classes }) => classes[0]?.mode ?? [])
  }

  /**
   * The group's kind of mode and its reads, if enough voters agree to refuse a caller with this mode: a
   * majority of those that are not absent, and more than that caller expects to lie.
   */
  agreedMode(
    own: Mode & Pick<ModeContract, "quorum">,
    voters: ReadonlyArray<ReplicaId>,
  ): Pick<ModeContract, "kind" | "reads"> | undefined {
    const { item, count } = mostCommon(
      this.modesOf(voters),
      (a, b) => a.kind === b.kind && a.reads.join() === b.reads.join(),
    )
    const present = voters.filter((voter) => !this.#absent.has(voter))
    const needed = Math.max(majorityOf(present), own.traits.decides === "votes" ? own.quorum : 1)
    return count >= needed ? item : undefined
  }

  #contractsOf(voters: ReadonlyArray<ReplicaId>): ReadonlyArray<Contract> {
    return voters.flatMap((voter) => this.#stated.get(voter)?.contract ?? [])
  }

  readonly #isKnown = (replica: ReplicaId): boolean => this.#stated.has(replica) || this.#absent.has(replica)
}

/** An unlisted class may have been added since the statement: it gets the largest quorum of those listed. */
function quorumIn({ classes }: Contract, type: string): number {
  const listed = classes.find(({ name }) => name === type)
  return listed?.mode.quorum ?? classes.reduce((largest, { mode }) => Math.max(largest, mode.quorum), 1)
}

function majorityOf({ length }: ReadonlyArray<ReplicaId>): number {
  return Math.floor(length / 2) + 1
}

/** The first item among those that occur most often. */
export function mostCommon<Item>(
  items: ReadonlyArray<Item>,
  isSame: (a: Item, b: Item) => boolean,
): { readonly item: Item | undefined; readonly count: number } {
  const counts = items.map((item) => items.filter((other) => isSame(item, other)).length)
  const count = Math.max(0, ...counts)
  return { item: items[counts.indexOf(count)], count }
}
