import { decode, encode, Malformed, ReplicaId } from "@lockstep/core"
import type { TermStatus } from "@lockstep/replication"

// As it is sent: replicas and operators of all releases understand it.
const TERM = "epoch"
const PRIMARY = "master"

/** What one replica says of who is the primary. */
export interface PrimaryView {
  /** Counts primaries. */
  readonly term: number
  readonly primary: string | undefined
  readonly inSync: ReadonlyArray<string>
  /** It is the primary itself, and nobody else can be. */
  readonly isSure: boolean
}

/** An operator asks that this replica become the primary. */
export function encodeHandOver(to: ReplicaId): Buffer {
  return encode({ handOverTo: to })
}

/** Undefined where it is none: who else may write there is a matter of permissions. */
export function decodeHandOver(bytes: Uint8Array): ReplicaId | undefined {
  return understood(() => ReplicaId(String(fieldsOf(bytes)["handOverTo"])))
}

export function encodeView(replica: ReplicaId, term: TermStatus): Buffer {
  const { primary, inSync, leased } = term
  const isSure = leased && primary === replica
  return encode({ [TERM]: term.term, [PRIMARY]: primary ?? "", inSync: [...inSync], isSure })
}

/** Undefined where it is none. */
export function decodeView(bytes: Uint8Array): PrimaryView | undefined {
  return understood(() => {
    const { [TERM]: term, [PRIMARY]: primary, inSync, isSure } = fieldsOf(bytes)
    if (!Array.isArray(inSync)) throw new Malformed("no view of who is the primary")
    const replicas = (inSync as ReadonlyArray<unknown>).map(String) // an array of anything
    const known = primary === "" ? undefined : String(primary)
    return { term: Number(term), primary: known, inSync: replicas, isSure: isSure === true }
  })
}

function fieldsOf(bytes: Uint8Array): Readonly<Record<string, unknown>> {
  const value = decode(bytes)
  if (typeof value !== "object" || value === null) throw new Malformed("not a record")
  return value as Readonly<Record<string, unknown>> // whatever it has, its fields are looked at one by one
}

function understood<Value>(read: () => Value): Value | undefined {
  try {
    return read()
  } catch (cause) {
    // a TypeError: a name that is none
    if (cause instanceof Malformed || cause instanceof TypeError) return undefined
    throw cause
  }
}
