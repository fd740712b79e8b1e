import { decode, encode, Malformed, ReplicaId } from "@lockstep/core"
import type { TermStatus } from "@lockstep/replication"

// Field names on the wire. They must not change, so that replicas and operators of all releases interoperate.
const TERM = "epoch"
const PRIMARY = "master"

/** One replica's view of the current term and primary, sent in reply to a hand-over request. */
export interface CurrentPrimaryReport {
  /** The term number, which increases with each new primary. */
  readonly term: number
  readonly primary: string | undefined
  readonly inSync: ReadonlyArray<string>
  /**
   * True if the sender is the primary and holds an unexpired lease. While the lease lasts, no other replica
   * can become the primary.
   */
  readonly isSure: boolean
}

/** Encodes an operator's request to make `to` the primary. */
export function encodeHandOverRequest(to: ReplicaId): Buffer {
  return encode({ handOverTo: to })
}

/**
 * Decodes an operator's request to change the primary. Returns the id of the replica that should become the
 * primary, or undefined if the message is malformed. This function does not authorize the sender: NATS
 * permissions restrict who can send the request.
 */
export function decodeHandOverRequest(bytes: Uint8Array): ReplicaId | undefined {
  return tryDecode(() => ReplicaId(String(fieldsOf(bytes)["handOverTo"])))
}

export function encodeCurrentPrimaryReport(replica: ReplicaId, term: TermStatus): Buffer {
  const { primary, inSync, leased } = term
  const isSure = leased && primary === replica
  return encode({ [TERM]: term.term, [PRIMARY]: primary ?? "", inSync: [...inSync], isSure })
}

/** Decodes a {@link CurrentPrimaryReport}. Returns undefined if the message is malformed. */
export function decodeCurrentPrimaryReport(bytes: Uint8Array): CurrentPrimaryReport | undefined {
  return tryDecode(() => {
    const { [TERM]: term, [PRIMARY]: primary, inSync, isSure } = fieldsOf(bytes)
    if (!Array.isArray(inSync))
      throw new Malformed("invalid status reply about the current primary: the inSync field is not an array")
    const replicas = (inSync as ReadonlyArray<unknown>).map(String) // narrows any[] to unknown
    const known = primary === "" ? undefined : String(primary)
    return { term: Number(term), primary: known, inSync: replicas, isSure: isSure === true }
  })
}

function fieldsOf(bytes: Uint8Array): Readonly<Record<string, unknown>> {
  const value = decode(bytes)
  if (typeof value !== "object" || value === null) throw new Malformed("expected an object")
  return value as Readonly<Record<string, unknown>> // callers validate each field
}

function tryDecode<Value>(read: () => Value): Value | undefined {
  try {
    return read()
  } catch (cause) {
    // A TypeError means an invalid replica name.
    if (cause instanceof Malformed || cause instanceof TypeError) return undefined
    throw cause
  }
}
