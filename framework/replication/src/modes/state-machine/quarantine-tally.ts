import type { ClassQuarantine, Quarantine, QuarantinedMethod } from "@lockstep/actor"
import { entryKind, type ReplicaId, replicaSource, type Roster } from "@lockstep/core"
import { replica, struct, text, varint, withValidation } from "@lockstep/core/codec"

const NAME_LENGTH_MAX = 1024
/** A faulty voter cannot fill the checkpoint's header. */
const REQUESTS_PER_VOTER_MAX = 16
/**
 * Precedes the class of an open request. A checkpoint stores the requests among the methods in quarantine, where Lockstep
 * 0.2.0 takes them for those of an unknown class.
 */
const REQUEST_MARK = "(requested) "

const name = withValidation(text, ({ length }) => length <= NAME_LENGTH_MAX, "a name is too long")

/** A voter asks for the quarantine that a method has in the other partitions of its process. */
export const QUARANTINE_REQUEST = entryKind({
  kind: 21,
  writer: replicaSource,
  body: struct({ replica, type: name, member: name, strikes: varint, untilMs: varint }),
})

export interface QuarantineRequest extends ClassQuarantine {
  readonly replica: ReplicaId
}

/** Puts a method into quarantine once a quorum of voters has asked for that, and for as long as a correct one has. */
export class QuarantineTally {
  readonly #quarantine: Quarantine
  #open: ReadonlyArray<QuarantinedMethod>

  constructor(quarantine: Quarantine, open: ReadonlyArray<QuarantinedMethod> = []) {
    this.#quarantine = quarantine
    this.#open = open
  }

  /** The requests that the quarantine does not cover, oldest first. The `key` of each names its voter. */
  get open(): ReadonlyArray<QuarantinedMethod> {
    return this.#open
  }

  /** Whether the log has no use for this request. */
  has(request: QuarantineRequest): boolean {
    const own = this.#openFor(request).find(({ key }) => key === request.replica)
    return (
      this.#quarantine.covers(request) ||
      (own?.strikes === request.strikes && own.untilMs === request.untilMs)
    )
  }

  count(
    request: QuarantineRequest,
    { roster, quorum }: { readonly roster: Roster; readonly quorum: number },
  ): void {
    const { replica: key, type, member, strikes, untilMs } = request
    const voters: ReadonlyArray<string> = roster.voters
    if (!voters.includes(key) || this.has(request)) return
    const replaced = this.#openFor(request)
    const own = this.#open.filter((one) => one.key === key && !replaced.includes(one))
    this.#open = [
      ...this.#open.filter((one) => one.key !== key && voters.includes(one.key)),
      ...own.slice(1 - REQUESTS_PER_VOTER_MAX),
      { type: REQUEST_MARK + type, key, member, strikes, untilMs },
    ]
    const same = this.#openFor(request)
    if (same.length < quorum) return
    const agreed = (field: "strikes" | "untilMs"): number =>
      same.map((one) => one[field] ?? 0).toSorted((a, b) => b - a)[quorum - 1] ?? 0
    this.#quarantine.adopt({ type, member, strikes: agreed("strikes"), untilMs: agreed("untilMs") })
    const met = new Set(
      same.filter((one) => this.#quarantine.covers({ ...one, type, untilMs: one.untilMs ?? 0 })),
    )
    this.#open = this.#open.filter((one) => !met.has(one))
  }

  #openFor({ type, member }: ClassQuarantine): ReadonlyArray<QuarantinedMethod> {
    return this.#open.filter((one) => one.type === REQUEST_MARK + type && one.member === member)
  }
}

export function isRequest({ type }: QuarantinedMethod): boolean {
  return type.startsWith(REQUEST_MARK)
}
