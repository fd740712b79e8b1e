import { isDeepStrictEqual } from "node:util"
import {
  type ClientId,
  Diverged,
  encode,
  type GroupName,
  type LockstepError,
  type MessageSigner,
  NoQuorum,
  type Partition,
  ROSTER_REPLICAS_MAX,
} from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import type { Dissent } from "@lockstep/replication"
import { RateLimiter } from "../timing/rate-limiter.ts"
import { decodeObject, DISPUTED_MAX, isCount } from "../reports/inspection.ts"

/** A client's report that the replicas answered one of its batches differently. */
export interface DissentNotice {
  readonly client: string
  readonly seq: number
  /** The indexes of the calls that differ. Empty if the client cannot tell. */
  readonly calls: ReadonlyArray<number>
  /** The digests of the results that the client has received from the replicas that it names. */
  readonly votes: ReadonlyMap<string, string>
}

export const NOTICE_BYTES_MAX = 16 * 1024
const NOTICES_PER_SECOND = 2

export function dissentNoticeSubject(group: GroupName, partition: Partition): string {
  return `dissent.${group}.evidence-${partition}`
}

/** Tells the replicas when a client sees them disagree, so that they keep evidence. */
export class DissentNotifier {
  readonly #connection: Connection
  readonly #subject: string
  readonly #client: ClientId
  readonly #signer: MessageSigner | undefined
  readonly #rate = new RateLimiter(NOTICES_PER_SECOND)
  #lastSeq = 0

  constructor(
    connection: Connection,
    of: { readonly group: GroupName; readonly partition: Partition; readonly client: ClientId },
    signer: MessageSigner | undefined,
  ) {
    this.#connection = connection
    this.#subject = dissentNoticeSubject(of.group, of.partition)
    this.#client = of.client
    this.#signer = signer
  }

  /** Reports a vote that differs from the quorum's result. */
  dissented(dissent: Dissent & { readonly differing: () => ReadonlyArray<number> }): void {
    const { seq, replica, expected, actual } = dissent
    if (expected === actual || !this.#mayReport(seq)) return
    this.#send({
      seq,
      calls: dissent.differing().slice(0, DISPUTED_MAX),
      votes: new Map([[replica, actual]]),
    })
  }

  /** Reports the call at `index` of its batch, if it has failed because its results differ. */
  failed(error: LockstepError, index: number): void {
    if (!(error instanceof Diverged || error instanceof NoQuorum)) return
    const { testimonies } = error
    const [first, ...others] = testimonies
    const isDisputed = others.some(({ outcome, digest }) =>
      outcome && first?.outcome ? !isDeepStrictEqual(outcome, first.outcome) : digest !== first?.digest,
    )
    const seq = first?.seq ?? 0
    if (!isDisputed || !this.#mayReport(seq)) return
    const votes = new Map(testimonies.map(({ replica, digest }) => [replica, digest]))
    this.#send({ seq, calls: [Math.max(0, index)], votes })
  }

  #mayReport(seq: number): boolean {
    if (seq === this.#lastSeq || !this.#rate.take()) return false
    this.#lastSeq = seq
    return true
  }

  #send(notice: Omit<DissentNotice, "client">): void {
    const bytes = encode({ client: this.#client, ...notice })
    this.#connection.publish(this.#subject, this.#signer?.signPacket(this.#subject, bytes) ?? bytes)
  }
}

/** Returns undefined for a malformed notice. */
export function decodeDissentNotice(bytes: Uint8Array): DissentNotice | undefined {
  const { client, seq, calls, votes } = decodeObject(bytes)
  if (typeof client !== "string" || !isCount(seq) || !Array.isArray(calls) || !(votes instanceof Map))
    return undefined
  const isValid =
    calls.length <= DISPUTED_MAX &&
    calls.every(isCount) &&
    votes.size <= ROSTER_REPLICAS_MAX &&
    [...votes].flat().every((text) => typeof text === "string" && text.length <= 64)
  return isValid ? { client, seq, calls, votes } : undefined
}
