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
import { authentic } from "../../replica/authentic.ts"

// What replicas of a group with a primary put into the log: so "who is the primary, and who surely holds everything" is decided by the
// log's consensus, at one position for all.

/** One life of a replica. One that was restarted may have lost what it held: its word counts as that of another. */
export interface Life {
  readonly replica: ReplicaId
  /** Drawn at random by each process; empty where nobody knows it yet. */
  readonly incarnation: string
}

/** The primary says that it is still there, and who surely holds everything. It takes effect in the term of its primary only. */
export interface Renewal {
  readonly _tag: "Renewal"
  readonly primary: Life
  readonly term: number
  /** Counts the renewals of one primary, from 1: one that comes after a later one has no effect. */
  readonly number: number
  /** How long nobody else may be elected, in the log's time, milliseconds. 0: from here on anybody may. */
  readonly leaseMs: number
  /** The primary among them. Whoever is not named can not be elected. */
  readonly inSync: ReadonlyArray<Life>
  /** So many of the others hold every write that is acknowledged from here on. */
  readonly acknowledgements: number
  /** Every position up to here is acknowledged. */
  readonly committed: number
  /** No position above it is acknowledged before another renewal says so. */
  readonly horizon: number
  /** The primary steps down: this replica, which has everything, is the next one. */
  readonly successor: ReplicaId | undefined
  /** All in-sync replicas hold on their disks what the log says up to this position: it is not needed any more. */
  readonly logBelow: number
}

/**
 * A replica offers to be the next primary, and promises to acknowledge nothing more to the current one. It takes effect after the
 * lease only, and where the primary has said nothing since the renewal that it names: then the promise is void.
 */
export interface Candidacy {
  readonly _tag: "Candidacy"
  readonly candidate: Life
  /** The next one. */
  readonly term: number
  /** The number of the last renewal that took effect in the current term, as far as the candidate has read; 0 for none. */
  readonly after: number
  /** Its last record: the term that made it, and its position. */
  readonly lastTerm: number
  readonly position: number
}

/** What an entry says to a group with a primary. */
export type TermEntry = Exclude<Envelope, ModeEntry> | Renewal | Candidacy

const RENEWAL = 5
const CANDIDACY = 6

/** What an entry holds, if its writer is the one whom it names. Undefined for garbage, false names, and what another mode writes. */
export function authenticTermEntry(entry: Entry): TermEntry | undefined {
  const envelope = authentic(entry)
  if (envelope?._tag !== "ModeEntry") return envelope
  try {
    const said = readTermEntry(envelope)
    const { replica } = said._tag === "Renewal" ? said.primary : said.candidate
    return entry.source === `replica.${replica}` ? said : undefined
  } catch (cause) {
    if (cause instanceof Malformed) return undefined
    throw cause
  }
}

/** Throws {@link Malformed}. */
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
    throw new Malformed(`an entry of kind ${kind} is of another mode`)
  const reader = new ByteReader(body)
  const said = kind === RENEWAL ? readRenewal(reader) : readCandidacy(reader)
  reader.end()
  return said
}

function writeRenewal(writer: ByteWriter, renewal: Omit<Renewal, "_tag">): void {
  writeLife(writer, renewal.primary)
  writer.varint(renewal.term)
  writer.varint(renewal.number)
  writer.varint(renewal.leaseMs)
  writer.varint(renewal.inSync.length)
  for (const life of renewal.inSync) writeLife(writer, life)
  writer.varint(renewal.acknowledgements)
  writer.varint(renewal.committed)
  writer.varint(renewal.horizon)
  writer.string(renewal.successor ?? "")
  writer.varint(renewal.logBelow)
}

function readRenewal(reader: ByteReader): Renewal {
  const primary = readLife(reader)
  const term = reader.varint()
  const number = reader.varint()
  const leaseMs = reader.varint()
  const inSync = readLives(reader)
  const acknowledgements = reader.varint()
  const committed = reader.varint()
  const horizon = reader.varint()
  const name = reader.string()
  const successor = name === "" ? undefined : toReplica(name)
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
  writeLife(writer, candidacy.candidate)
  writer.varint(candidacy.term)
  writer.varint(candidacy.after)
  writer.varint(candidacy.lastTerm)
  writer.varint(candidacy.position)
}

/** Throws {@link Malformed}. */
export function readCandidacy(reader: ByteReader): Candidacy {
  return {
    _tag: "Candidacy",
    candidate: readLife(reader),
    term: reader.varint(),
    after: reader.varint(),
    lastTerm: reader.varint(),
    position: reader.varint(),
  }
}

export function writeLife(writer: ByteWriter, life: Life): void {
  writer.string(life.replica)
  writer.string(life.incarnation)
}

/** Throws {@link Malformed}. */
export function readLife(reader: ByteReader): Life {
  const replica = reader.name(ReplicaId)
  const incarnation = reader.string()
  if (incarnation.length > INCARNATION_LENGTH_MAX) throw new Malformed("an incarnation is too long")
  return { replica, incarnation }
}

/** Throws {@link Malformed}. */
export function readLives(reader: ByteReader): ReadonlyArray<Life> {
  const count = reader.count()
  if (count > ROSTER_NAMES_MAX) throw new Malformed(`more than ${ROSTER_NAMES_MAX} replicas are in sync`)
  return Array.from({ length: count }, () => readLife(reader))
}

const INCARNATION_LENGTH_MAX = 64

function toReplica(name: string): ReplicaId {
  try {
    return ReplicaId(name)
  } catch {
    throw new Malformed(`${JSON.stringify(name)} is no name of a replica`)
  }
}
