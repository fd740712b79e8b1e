/** A branded string or number, so that the compiler rejects one kind of id in place of another. */
type Brand<Base, Name extends string> = Base & { readonly "~brand": Name }

/** The name of a replica group (one service and all its replicas). Used as a token in NATS subjects. */
export type GroupName = Brand<string, "GroupName">
/** The operator-chosen name of one replica in a group. Used as a token in NATS subjects. */
export type ReplicaId = Brand<string, "ReplicaId">
/** The random id of one client. Used as a token in NATS subjects. */
export type ClientId = Brand<string, "ClientId">
/** The zero-based index of one of a group's totally ordered logs. */
export type Partition = Brand<number, "Partition">
/** Identifies a client's session in one partition: the log position of the entry that opened it. */
export type SessionId = Brand<number, "SessionId">
/** The version number of a group's roster, starting at 1. */
export type Epoch = Brand<number, "Epoch">
/** A SHA-256 digest in lower-case hexadecimal (64 characters). */
export type Digest = Brand<string, "Digest">

const SUBJECT_TOKEN = /^[A-Za-z0-9_-]{1,64}$/

export const GroupName = (name: string): GroupName => subjectToken("group name", name) as GroupName // checked
export const ReplicaId = (name: string): ReplicaId => subjectToken("replica id", name) as ReplicaId // checked
export const ClientId = (name: string): ClientId => subjectToken("client id", name) as ClientId // checked
export const Partition = (index: number): Partition => natural("partition", index) as Partition // checked
export const SessionId = (seq: number): SessionId => natural("session id", seq) as SessionId // checked
export const Epoch = (number: number): Epoch => natural("epoch", number) as Epoch // checked

function subjectToken(what: string, name: string): string {
  if (typeof name === "string" && SUBJECT_TOKEN.test(name)) return name
  throw new TypeError(
    `Invalid ${what} ${JSON.stringify(name)}. Use 1 to 64 letters, digits, "-" or "_", because the name becomes part of a NATS subject.`,
  )
}

function natural(what: string, value: number): number {
  if (Number.isSafeInteger(value) && value >= 0) return value
  throw new TypeError(`${what} must be a non-negative integer, got ${String(value)}`)
}
