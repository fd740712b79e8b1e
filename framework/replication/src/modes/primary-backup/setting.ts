import { decodePeerReport, type ReplicaId } from "@lockstep/core"
import { Backup } from "./backup.ts"
import type { ReplicaState } from "./replica-state.ts"
import type { Rules } from "./rules.ts"
import type { Primary } from "./primary.ts"

/** What all replicas of a group must go by alike: who is the primary, and who is in sync, follows from the log by these rules. */
export function settingOf({ replication, acknowledgements, below, leaseMs }: Rules): string {
  const fewer =
    replication === "semi-synchronous" ? `, acknowledgements ${acknowledgements}, below ${below}` : ""
  return `primary-backup, ${replication}${fewer}, leaseMs ${leaseMs}`
}

/**
 * Peers that go by another setting than this replica, as they say. Each reads the same log by its own rules, and might find another primary in it: so whoever
 * is alone with its setting must not go on.
 */
export class OtherSettings {
  readonly #state: ReplicaState
  readonly #others = new Map<ReplicaId, string>()

  constructor(state: ReplicaState) {
    this.#state = state
  }

  /** A peer's report. Whether it is news that its setting is another one, or the same again: the peer may not know of it yet. Throws Malformed. */
  hear(from: string, bytes: Uint8Array): boolean {
    const { replica, setting } = decodePeerReport(bytes)
    if (replica !== from) return false
    const before = this.#others.get(replica)
    if (setting === settingOf(this.#state.rules)) this.#others.delete(replica)
    else this.#others.set(replica, setting)
    return this.#others.get(replica) !== before
  }

  /** Why this replica must not go on, if it must not: the primary that leads it, or most of those who vote, go by another setting. */
  verdict(role: Primary | Backup): string | undefined {
    if (this.#others.size === 0) return undefined
    const { terms, rules } = this.#state
    const { voters } = terms.roster
    const others = voters.filter((voter) => this.#others.has(voter))
    const leader = role instanceof Backup && role.isLed ? terms.current.primary?.replica : undefined
    if (others.length * 2 <= voters.length && !others.some((other) => other === leader)) return undefined
    const theirs = others.map((other) => `${other} with ${this.#others.get(other) ?? ""}`)
    return `this replica was started with ${settingOf(rules)}, and ${theirs.join("; ")}: start all replicas of a group with one setting`
  }
}
