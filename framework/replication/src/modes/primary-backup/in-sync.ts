import { acknowledged, type Followers, heldBy } from "./followers.ts"
import type { ReplicaState } from "./replica-state.ts"
import { isSame, type Term } from "./terms.ts"
import type { Life } from "./term-entry.ts"

/** Whom a primary calls in sync: those who keep up. It is said in the log before it counts. */
export class InSync {
  readonly #state: ReplicaState
  readonly #followers: Followers
  /** When the primary began: before, nobody can have been heard. */
  readonly #sinceMs: number
  /** What the log may lose as soon as it shows what this primary has said. */
  #below = 0

  constructor(state: ReplicaState, followers: Followers) {
    this.#state = state
    this.#followers = followers
    this.#sinceMs = state.nowMs
  }

  /** Who is, as far as this primary knows now; itself first. */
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
    // below the minimum nothing is acknowledged anyway: whoever is named may be elected, and may come back
    if (inSync.length >= this.#sizeMin && this.#holdAll(inSync)) return inSync
    return [...inSync, ...late]
  }

  /** Whether somebody joins or leaves. */
  isOther({ inSync }: Pick<Term, "inSync">): boolean {
    const next = this.next()
    return next.length !== inSync.length || !next.every((life) => inSync.some((other) => isSame(other, life)))
  }

  /** Why writes are refused, if they are. */
  get shortage(): string | undefined {
    const { rules, terms, nowMs } = this.#state
    const heard = [...this.#followers.all].filter(
      ({ life, heardAtMs }) =>
        terms.roster.voters.includes(life.replica) && nowMs - heardAtMs <= rules.backupTimeoutMs,
    ).length
    if (1 + heard >= this.#sizeMin) return undefined
    return rules.replication === "synchronous"
      ? `${1 + heard} replicas are in sync, and inSyncMin is ${rules.inSyncMin}`
      : `${heard} backups are there, and a write is acknowledged by ${rules.acknowledgements}`
  }

  /** How many of those in sync, this primary among them, are there beyond those without whom writes are refused, or nobody is left. */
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

  /** Nobody in sync needs the log below this position: that is what the next renewal says, and so it is remembered. */
  logBelow(inSync: ReadonlyArray<Life>): number {
    const { ledger, life } = this.#state
    const others = inSync.filter((other) => !isSame(other, life))
    const below = Math.min(ledger.shelved.log, ...others.map((other) => this.#followers.get(other)?.log ?? 0))
    this.#below = Math.max(this.#below, below)
    return below
  }

  /** Whether what is acknowledged is held by as many of these as the rules ask for: then the others are not needed. */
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

  /** Whether it surely holds everything that was acknowledged; up to where this primary began, any of it may have been, by another one. */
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
