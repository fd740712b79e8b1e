import { acknowledged, type Followers, heldBy } from "./followers.ts"
import type { ReplicaState } from "./replica-state.ts"
import { isSame, type Term } from "./terms.ts"
import type { Life } from "./term-entry.ts"

/**
 * Decides for the primary which backups keep up and belong in the in-sync set. A change takes effect only
 * once a renewal records it in the log.
 */
export class InSync {
  readonly #state: ReplicaState
  readonly #followers: Followers
  /** Time at which this replica became the primary. Backup timeouts count from no earlier than this. */
  readonly #sinceMs: number
  /**
   * The highest `logBelow` that this primary has proposed. The log may be truncated to it as soon as that
   * renewal is appended.
   */
  #below = 0

  constructor(state: ReplicaState, followers: Followers) {
    this.#state = state
    this.#followers = followers
    this.#sinceMs = state.nowMs
  }

  /** Returns the in-sync set to propose in the next renewal, with the primary first. */
  next(): ReadonlyArray<Life> {
    const { terms, life } = this.#state
    const joining = [...this.#followers.all].filter((follower) => this.#hasCaughtUp(follower.life))
    const inSync = [life, ...joining.map((follower) => follower.life)]
    const late: Array<Life> = []
    for (const other of terms.current.inSync) {
      if (inSync.some(({ replica }) => replica === other.replica)) continue
      if (!terms.roster.voters.includes(other.replica) || this.#isLate(other)) late.push(other)
      else inSync.push(other)
    }
    // below the minimum size nothing is acknowledged anyway, so keep late replicas: they may return and
    // remain electable
    if (inSync.length >= this.#sizeMin && this.#holdAll(inSync)) return inSync
    return [...inSync, ...late]
  }

  /** Whether the next in-sync set differs from the given one. */
  isOther({ inSync }: Pick<Term, "inSync">): boolean {
    const next = this.next()
    return next.length !== inSync.length || !next.every((life) => inSync.some((other) => isSame(other, life)))
  }

  /** The reason to refuse writes if too few replicas are responding, otherwise undefined. */
  get shortage(): string | undefined {
    const { rules, terms, nowMs } = this.#state
    const heard = [...this.#followers.all].filter(
      ({ life, heardAtMs }) =>
        terms.roster.voters.includes(life.replica) && nowMs - heardAtMs <= rules.backupTimeoutMs,
    ).length
    if (1 + heard >= this.#sizeMin) return undefined
    return rules.replication === "synchronous"
      ? `Too few replicas are in sync: ${1 + heard}, but \`inSyncMin\` is ${rules.inSyncMin}`
      : `Too few backups are responding: ${heard}, but \`acknowledgements\` is ${rules.acknowledgements}`
  }

  /**
   * How many more in-sync replicas, the primary included, can fail before writes are refused or no replica is
   * left.
   */
  get margin(): number {
    const { terms, rules, nowMs, life } = this.#state
    const isThere = (other: Life): boolean => {
      const follower = this.#followers.get(other)
      return follower?.isLeaving === false && nowMs - follower.heardAtMs <= rules.backupTimeoutMs
    }
    return (
      terms.current.inSync.filter((other) => isSame(other, life) || isThere(other)).length - this.#sizeMin
    )
  }

  /**
   * Returns the log position below which no in-sync replica needs entries. Remembers the value, because the
   * next renewal announces it.
   */
  logBelow(inSync: ReadonlyArray<Life>): number {
    const { ledger, life } = this.#state
    const others = inSync.filter((other) => !isSame(other, life))
    const below = Math.min(ledger.shelved.log, ...others.map((other) => this.#followers.get(other)?.log ?? 0))
    this.#below = Math.max(this.#below, below)
    return below
  }

  /**
   * Whether the given replicas alone hold enough copies of every acknowledged write, so that the others can
   * be dropped.
   */
  #holdAll(inSync: ReadonlyArray<Life>): boolean {
    const { ledger, terms, options } = this.#state
    const acknowledgements = terms.acknowledgementsFor(inSync.length)
    const at = (life: Life): number => heldBy(this.#followers.get(life))
    const needed = Math.max(ledger.committed, terms.current.start)
    const held = { here: needed, primary: options.replica, at }
    return acknowledged({ inSync, acknowledgements }, held) >= needed
  }

  get #sizeMin(): number {
    const { replication, inSyncMin, below, acknowledgements } = this.#state.rules
    if (replication === "synchronous") return inSyncMin
    return below === "refuse" ? acknowledgements + 1 : 1
  }

  /**
   * Whether a backup can join the in-sync set: it must hold every acknowledged write. That includes all
   * records up to the start of this term, because an earlier primary may have acknowledged them.
   */
  #hasCaughtUp(life: Life): boolean {
    const { ledger, terms, nowMs, rules } = this.#state
    const follower = this.#followers.get(life)
    return (
      follower?.isAligned === true &&
      !follower.isLeaving &&
      terms.roster.voters.includes(life.replica) &&
      !terms.isInSync(life) &&
      follower.acknowledged >= Math.max(ledger.committed, terms.current.start) &&
      follower.log >= Math.max(this.#below, terms.current.logBelow) &&
      nowMs - follower.heardAtMs <= rules.backupTimeoutMs
    )
  }

  #isLate(life: Life): boolean {
    const { nowMs, rules, terms } = this.#state
    const follower = this.#followers.get(life)
    if (follower?.isLeaving === true || (follower === undefined && terms.isSilent(life))) return true
    const sinceMs =
      follower === undefined ? this.#sinceMs : Math.min(follower.heardAtMs, follower.progressAtMs)
    return nowMs - Math.max(sinceMs, this.#sinceMs) > rules.backupTimeoutMs
  }
}
