import type { ReplicaId } from "@lockstep/core"
import { encodeLeaseMessage, type LeaseGrant } from "./message.ts"
import type { ReplicaState } from "./replica-state.ts"
import type { Incarnation } from "./term-entry.ts"

/**
 * One attempt to extend a primary's lease without the log. Each in-sync backup promises not to stand for election
 * for one lease. No other replica can be elected, so the promises of all have the effect of a renewal.
 */
export class LeaseExtension {
  readonly sentAtMs: number
  #awaited: ReadonlyArray<Incarnation>

  /** Sends the requests. The log must show all of the primary's renewals, so that the in-sync set cannot grow. */
  constructor({ terms, identity, rules, nowMs, emit }: ReplicaState) {
    const { term, number, inSync } = terms.current
    this.sentAtMs = nowMs
    this.#awaited = inSync.filter(({ replica }) => replica !== identity.replica)
    const bytes = encodeLeaseMessage({
      _tag: "LeaseRequest",
      term,
      number,
      leaseMs: rules.leaseMs,
      clock: nowMs,
    })
    for (const { replica } of this.#awaited) emit({ _tag: "SendToPeer", to: replica, bytes })
  }

  get isGranted(): boolean {
    return this.#awaited.length === 0
  }

  /** Counts a grant of this term. */
  handleGrant(from: ReplicaId, { incarnation, echo }: LeaseGrant): void {
    if (echo !== this.sentAtMs) return
    this.#awaited = this.#awaited.filter((one) => one.replica !== from || one.incarnation !== incarnation)
  }
}
