import type { Departure } from "../../protocol/term.ts"
import type { Followers } from "./followers.ts"
import type { ReplicaState } from "./replica-state.ts"
import { isSame } from "./terms.ts"
import { type Accession, termReport } from "./term-report.ts"
import type { Life } from "./term-entry.ts"

/** Emits a primary's events for operators: changes of the in-sync set, and the start of service. */
export class Notices {
  readonly #state: ReplicaState
  readonly #followers: Followers
  readonly #accession: Accession
  /** The in-sync set as last reported. */
  #inSync: ReadonlyArray<Life>
  #hasServed = false

  constructor(state: ReplicaState, followers: Followers, accession: Accession) {
    this.#state = state
    this.#followers = followers
    this.#accession = accession
    const { before, cause } = accession
    // the first term has no earlier in-sync set to compare with
    this.#inSync = cause === "first" ? state.terms.current.inSync : before.inSync
    if (cause !== "first") this.inSync(() => cause)
  }

  /** Emits an `in-sync` event if the in-sync set in the log has changed since the last report. */
  inSync(reasonOf = (life: Life): Departure => this.#reasonOf(life)): void {
    const { inSync: now, term } = this.#state.terms.current
    const before = this.#inSync
    const joined = missing(before, now)
    const left = missing(now, before).map((life) => ({ life, reason: reasonOf(life) }))
    if (joined.length === 0 && left.length === 0) return
    this.#inSync = now
    for (const { life, reason } of left) this.#followers.left(life, reason)
    const { inSync, acknowledgements, degraded } = termReport(this.#state)
    this.#state.say({
      _tag: "Report",
      event: {
        event: "in-sync",
        term,
        inSync,
        acknowledgements,
        degraded,
        joined: joined.map(({ replica }) => replica),
        left: left.map(({ life: { replica }, reason }) => ({ replica, reason })),
      },
    })
  }

  /** Emits the `serves` event, once per term, when the primary can first serve all requests. */
  serves(): void {
    if (this.#hasServed) return
    this.#hasServed = true
    const { nowMs, terms, say } = this.#state
    const { term, lossWindow } = terms.current
    const { cause, before, silentSinceMs } = this.#accession
    const about = { term, lossWindow, cause, before: before.primary?.replica }
    say({ _tag: "Report", event: { event: "serves", ...about, silentMs: nowMs - silentSinceMs } })
  }

  #reasonOf(life: Life): Departure {
    if (!this.#state.terms.roster.voters.includes(life.replica)) return "removed"
    const follower = this.#followers.get(life)
    if (follower?.isLeaving === true) return "leaving"
    return follower === undefined && this.#followers.isThere(life.replica) ? "restarted" : "late"
  }
}

/** Returns the elements of `others` that are not in `these`. */
function missing(these: ReadonlyArray<Life>, others: ReadonlyArray<Life>): ReadonlyArray<Life> {
  return others.filter((other) => !these.some((life) => isSame(life, other)))
}
