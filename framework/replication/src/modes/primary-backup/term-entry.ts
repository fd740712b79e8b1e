import {
  ByteReader,
  type ByteWriter,
  decodeEnvelope,
  encodeModeEntry,
  type Entry,
  type Envelope,
  Malformed,
  type ModeEntry,
  ReplicaId,
  ROSTER_NAMES_MAX,
} from "@lockstep/core"
import { authenticEnvelopeOf } from "../../replica/authentic-envelope.ts"

// The entries that primary-backup replicas append to the log. The log's consensus thereby decides the primary
// and the in-sync set, at the same position for all replicas.

/**
 * One process lifetime of a replica. A restarted replica may have lost data, so it counts as a different
 * participant.
 */
export interface Incarnation {
  readonly replica: ReplicaId
  /** A random id that each process generates at startup. Empty if not yet known. */
  readonly incarnation: string
}

/**
 * A log entry with which the primary renews its lease and declares the in-sync set. Takes effect only during
 * that primary's term.
 */
export interface Renewal {
  readonly _tag: "Renewal"
  readonly primary: Incarnation
  readonly term: number
  /**
   * Sequence number of the renewal within its term, from 1. A renewal that is appended after a later one has
   * no effect.
   */
  readonly number: number
  /**
   * How long no other primary may be elected, measured by the log's timestamps. 0 allows an election
   * immediately.
   */
  readonly leaseMs: number
  /** The in-sync set, including the primary. Only these replicas can be elected. */
  readonly inSync: ReadonlyArray<Incarnation>
  /** Number of in-sync backups that hold each write acknowledged from now on. */
  readonly acknowledgements: number
  /** The last acknowledged position. */
  readonly committed: number
  /**
   * The highest position that an asynchronous primary may acknowledge before another renewal raises the
   * limit.
   */
  readonly horizon: number
  /** Set for a hand-over: the next primary, which holds all records. */
  readonly successor: ReplicaId | undefined
  /**
   * The log can be truncated below this position, because the checkpoints of all in-sync replicas cover it.
   */
  readonly logBelow: number
}

/**
 * A log entry with which a replica stands for election and promises to acknowledge nothing more to the
 * current primary. It counts only after the lease has expired. A renewal later than `after` voids both the
 * candidacy and the promise.
 */
export interface Candidacy {
  readonly _tag: "Candidacy"
  readonly candidate: Incarnation
  /** The term that the candidate wants to lead: the current term + 1. */
  readonly term: number
  /**
   * The number of the last effective renewal that the candidate has read in the current term, or 0 if there
   * is none.
   */
  readonly after: number
  /** The term of the candidate's last record. `position` is that record's position. */
  readonly lastTerm: number
  readonly position: number
}

/** A decoded log entry of a primary-backup group. */
export type TermEntry = Exclude<Envelope, ModeEntry> | Renewal | Candidacy

const RENEWAL = 5
const CANDIDACY = 6

/**
 * Decodes a log entry, and verifies that it was published by the sender that it names. Returns undefined if
 * it is malformed, forged, or belongs to another mode.
 */
export function authenticTermEntry(entry: Entry): TermEntry | undefined {
  const envelope = authenticEnvelopeOf(entry)
  if (envelope?._tag !== "ModeEntry") return envelope
  try {
    const decoded = readTermEntry(envelope)
    const { replica } = decoded._tag === "Renewal" ? decoded.primary : decoded.candidate
    return entry.source === `replica.${replica}` ? decoded : undefined
  } catch (cause) {
    if (cause instanceof Malformed) return undefined
    throw cause
  }
}

/** Decodes a log entry without verifying its sender. Throws {@link Malformed} if the bytes are invalid. */
export function decodeTermEntry(payload: Uint8Array): TermEntry {
  const envelope = decodeEnvelope(payload)
  return envelope._tag === "ModeEntry" ? readTermEntry(envelope) : envelope
}

export function encodeRenewal(renewal: Omit<Renewal, "_tag">): Buffer {
  return encodeModeEntry(RENEWAL, (writer) => writeRenewal(writer, renewal))
}

export function encodeCandidacy(candidacy: Omit<Candidacy, "_tag">): Buffer {
  return encodeModeEntry(CANDIDACY, (writer) => writeCandidacy(writer, candidacy))
}

function readTermEntry({ kind, body }: ModeEntry): Renewal | Candidacy {
  if (kind !== RENEWAL && kind !== CANDIDACY)
    throw new Malformed(`log entry of kind ${kind} belongs to another replication mode`)
  const reader = new ByteReader(body)
  const decoded = kind === RENEWAL ? readRenewal(reader) : readCandidacy(reader)
  reader.end()
  return decoded
}

function writeRenewal(writer: ByteWriter, renewal: Omit<Renewal, "_tag">): void {
  writeIncarnation(writer, renewal.primary)
  writer.varint(renewal.term)
  writer.varint(renewal.number)
  writer.varint(renewal.leaseMs)
  writer.varint(renewal.inSync.length)
  for (const identity of renewal.inSync) writeIncarnation(writer, identity)
  writer.varint(renewal.acknowledgements)
  writer.varint(renewal.committed)
  writer.varint(renewal.horizon)
  writer.string(renewal.successor ?? "")
  writer.varint(renewal.logBelow)
}

function readRenewal(reader: ByteReader): Renewal {
  const primary = readIncarnation(reader)
  const term = reader.varint()
  const number = reader.varint()
  const leaseMs = reader.varint()
  const inSync = readIncarnations(reader)
  const acknowledgements = reader.varint()
  const committed = reader.varint()
  const horizon = reader.varint()
  const name = reader.string()
  const successor = name === "" ? undefined : parseReplicaId(name)
  const logBelow = reader.varint()
  return {
    _tag: "Renewal",
    primary,
    term,
    number,
    leaseMs,
    inSync,
    acknowledgements,
    committed,
    horizon,
    successor,
    logBelow,
  }
}

export function writeCandidacy(writer: ByteWriter, candidacy: Omit<Candidacy, "_tag">): void {
  writeIncarnation(writer, candidacy.candidate)
  writer.varint(candidacy.term)
  writer.varint(candidacy.after)
  writer.varint(candidacy.lastTerm)
  writer.varint(candidacy.position)
}

/** Reads a candidacy. Throws {@link Malformed} if the bytes are invalid. */
export function readCandidacy(reader: ByteReader): Candidacy {
  return {
    _tag: "Candidacy",
    candidate: readIncarnation(reader),
    term: reader.varint(),
    after: reader.varint(),
    lastTerm: reader.varint(),
    position: reader.varint(),
  }
}

export function writeIncarnation(writer: ByteWriter, identity: Incarnation): void {
  writer.string(identity.replica)
  writer.string(identity.incarnation)
}

/** Reads a replica id and its incarnation. Throws {@link Malformed} if the bytes are invalid. */
export function readIncarnation(reader: ByteReader): Incarnation {
  const replica = reader.name(ReplicaId)
  const incarnation = reader.string()
  if (incarnation.length > INCARNATION_LENGTH_MAX)
    throw new Malformed(`incarnation id is longer than ${INCARNATION_LENGTH_MAX} characters`)
  return { replica, incarnation }
}

/** Reads a length-prefixed list of incarnations. Throws {@link Malformed} if the bytes are invalid. */
export function readIncarnations(reader: ByteReader): ReadonlyArray<Incarnation> {
  const count = reader.count()
  if (count > ROSTER_NAMES_MAX) throw new Malformed(`in-sync set has more than ${ROSTER_NAMES_MAX} replicas`)
  return Array.from({ length: count }, () => readIncarnation(reader))
}

const INCARNATION_LENGTH_MAX = 64

function parseReplicaId(name: string): ReplicaId {
  try {
    return ReplicaId(name)
  } catch {
    throw new Malformed(`invalid replica id ${JSON.stringify(name)}`)
  }
}
