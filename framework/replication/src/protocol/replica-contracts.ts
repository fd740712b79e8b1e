import type { Mode, ReplicaId } from "@lockstep/core"
import { type Contract, decodeContract, type ModeContract } from "./contract.ts"

/**
 * Collects the contracts that a group's replicas report to one caller, and draws conclusions that hold even
 * if some lie. A replica has reported its contract, is absent, or is unknown. Absent means that the server
 * found no subscriber: the replica is down, or of a release without contracts. Silence never counts as
 * absence, so a timeout cannot lower a quorum.
 */
export class ReplicaContracts {
  readonly #founders: number
  readonly #stated = new Map<ReplicaId, { readonly bytes: Buffer; readonly contract: Contract }>()
  /** Disjoint from `#stated`: a reported contract stays valid after its replica stops. */
  readonly #absent = new Set<ReplicaId>()
  #revision = 0

  /** `founders` is the number of replicas that the group was created with. */
  constructor(founders: number) {
    this.#founders = founders
  }

  /** A counter that increases whenever the methods' results may have changed. */
  get revision(): number {
    return this.#revision
  }

  /** Records a replica's contract, replacing its earlier one. Malformed bytes are ignored. */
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

  /**
   * Records that a replica is running. If it was absent, others may have started too, so all absences are
   * cleared and the result is true.
   */
  markRunning(replica: ReplicaId): boolean {
    if (!this.#absent.has(replica)) return false
    this.#absent.clear()
    this.#revision++
    return true
  }

  /** Whether every voter has reported or is absent, or a majority reports the same contract. */
  isSettled(voters: ReadonlyArray<ReplicaId>): boolean {
    const stated = voters.flatMap((voter) => this.#stated.get(voter) ?? [])
    const { count } = mostCommon(stated, (a, b) => a.bytes.equals(b.bytes))
    return count >= majorityOf(voters) || voters.every(this.#isKnown)
  }

  /**
   * Returns how many equal votes a call to this class needs: the largest f+1 that a group of this size can
   * have and that is not ruled out. A quorum q is ruled out when q voters (or a majority) report a smaller
   * one, since at most q−1 would lie. It is also ruled out when every voter has reported or is absent, and
   * none reports q or more.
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

  /**
   * Returns the mode of each voter that has reported a contract. The first class stands for all: only a state
   * machine's classes can differ in their rules.
   */
  modesOf(voters: ReadonlyArray<ReplicaId>): ReadonlyArray<ModeContract> {
    return this.#contractsOf(voters).flatMap(({ classes }) => classes[0]?.mode ?? [])
  }

  /**
   * Returns the group's mode kind and read consistencies, if enough voters agree on them to justify rejecting
   * a caller whose mode is `own`. That takes a majority of the voters that are not absent, and more than that
   * caller assumes may lie.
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

/**
 * Returns a class's quorum in a contract. An unlisted class may have been added since, so it gets the largest
 * listed quorum.
 */
function quorumIn({ classes }: Contract, type: string): number {
  const listed = classes.find(({ name }) => name === type)
  return listed?.mode.quorum ?? classes.reduce((largest, { mode }) => Math.max(largest, mode.quorum), 1)
}

function majorityOf({ length }: ReadonlyArray<ReplicaId>): number {
  return Math.floor(length / 2) + 1
}

/** Returns the most frequent item and its count. In a tie, the first one wins. */
export function mostCommon<Item>(
  items: ReadonlyArray<Item>,
  isSame: (a: Item, b: Item) => boolean,
): { readonly item: Item | undefined; readonly count: number } {
  const counts = items.map((item) => items.filter((other) => isSame(item, other)).length)
  const count = Math.max(0, ...counts)
  return { item: items[counts.indexOf(count)], count }
}
