import { type ReplicaId, type Roster } from "@lockstep/core"
import { STATE_MACHINE_ENTRIES, type StateMachineEnvelope } from "../entries.ts"

type RulesAnnouncement = Extract<StateMachineEnvelope, { _tag: "RulesAnnouncement" }>

const RETRY_TICKS = 2

/**
 * Moves a log that records no builds to later execution rules, at the entry where all its voters have confirmed them.
 * A voter confirms only once it has heard from all, so the announcement of one that went back meanwhile does not count.
 */
export class RulesAdoption {
  /** The version that the log has adopted, if it has left the one under which it was created. */
  adopted: number | undefined
  readonly #created: number
  /** The announcements since the last checkpoint. No header has them, because earlier versions attest it too. */
  readonly #logged = new Map<ReplicaId, RulesAnnouncement>()
  readonly #heard = new Set<ReplicaId>()
  #sent: { readonly isConfirmed: boolean; ticks: number } | undefined

  constructor(created: number) {
    this.#created = created
  }

  get semantics(): number {
    return this.adopted ?? this.#created
  }

  get hasBegun(): boolean {
    return this.#heard.size > 0
  }

  /** Returns true if the rules change at this entry. */
  read(announcement: RulesAnnouncement, { voters }: Roster): boolean {
    if (!voters.includes(announcement.replica)) return false
    this.#heard.add(announcement.replica)
    this.#logged.set(announcement.replica, announcement)
    const all = voters.map((voter) => this.#logged.get(voter))
    const common = Math.min(...all.map((one) => (one?.isConfirmed === true ? one.semantics : 0)))
    if (common <= this.semantics) return false
    this.adopted = common
    return true
  }

  checkpointed(): void {
    this.#logged.clear()
    this.#sent = undefined
  }

  tick(): void {
    if (this.#sent !== undefined && ++this.#sent.ticks >= RETRY_TICKS) this.#sent = undefined
  }

  /** Returns the entry that a replica with the rules `semantics` appends now, if any. */
  announcement(replica: ReplicaId, semantics: number, { voters }: Roster): Uint8Array | undefined {
    if (semantics <= this.semantics || !voters.includes(replica)) return undefined
    const isConfirmed = voters.every((voter) => this.#heard.has(voter))
    const logged = this.#logged.get(replica)
    const isKnown = logged?.semantics === semantics && logged.isConfirmed === isConfirmed
    if (isKnown || this.#sent?.isConfirmed === isConfirmed) return undefined
    this.#sent = { isConfirmed, ticks: 0 }
    return STATE_MACHINE_ENTRIES.encode("RulesAnnouncement", { replica, semantics, isConfirmed })
  }
}
