// The operator's questions to replicas. `ask` sends any of them, and `serve` answers it. Replicas and operators of
// the previous release exchange these bytes too, and its permissions allow these subjects.
import { randomBytes } from "node:crypto"
import {
  ClientId,
  digest,
  encode,
  OPERATOR_SOURCE,
  Partition,
  printable,
  ReplicaId,
  PARTITIONS_MAX,
  type Partitioning,
} from "@lockstep/core"
import {
  type Connection,
  type GroupDescriptor,
  logIdentityOf,
  messageSignerForLog,
  signatureVerifierForLog,
} from "@lockstep/nats"
import { type MoveProgress, type SplitProgress } from "@lockstep/replication"
import type { ClassData } from "../classes/class-data.ts"
import type { ClassShape } from "../classes/class-shape.ts"
import type { ActivityQuery, ActivityReport } from "../reports/activity-report.ts"
import { decodeObject, type InspectionQuestion } from "../reports/inspection.ts"
import { isOffer, isOfferRequest, type Offer, type OfferRequest } from "../reports/offer.ts"
import { isOutboxQuery, type OutboxQuery } from "../reports/outbox-query.ts"
import type { ReplicaReport } from "../reports/replica-report.ts"
import {
  currentPrimaryReportSubject,
  descriptionRequestSubject,
  handOverSubject,
  OPERATOR_PEER,
  voteSubject,
} from "../transport/subjects.ts"

/**
 * The subjects, bytes and limits of one kind of question. `Received` is the request as a replica's handler gets it.
 * A decoder returns undefined or throws if the bytes are malformed, or belong to another question or request.
 */
export interface Question<Place, Request, Answer, Received = Request> {
  /** Whether one request reaches all replicas of the group, or each replica gets its own. */
  readonly audience: "all" | "each"
  readonly requestSubject: (place: Place, route: Omit<Route, "id">) => string
  readonly answerSubject: (place: Place, route: Route) => string
  /** Returns a new request id. Default: a UUID. */
  readonly createId?: () => string
  readonly encodeRequest: (request: Request, route: Route, place: Place) => Uint8Array
  readonly decodeRequest: (
    bytes: Uint8Array,
  ) => { readonly id: string; readonly request: Received } | undefined
  readonly encodeAnswer: (answer: Answer, id: string) => Uint8Array
  readonly decodeAnswer: (bytes: Uint8Array, id: string) => Answer | undefined
  /** Returns the answer for a handler that has rejected. Without it, the request stays unanswered. */
  readonly failureOf?: (cause: unknown) => Answer
  readonly requestBytesMax: number
  readonly answerBytesMax: number
  /** A replica ignores further requests. The operator and the peers each have this budget. */
  readonly requestsPerSecond: number
  /** Requests are repeated, because an answer is lost until all servers know of the asker's subscription. */
  readonly resendMs: number
  /** Whether a congested replica drops a large answer. */
  readonly isDroppable: boolean
}

/** The two ends of a request, and its id. A name is `*` in a subscription. */
export interface Route {
  readonly replica: string
  /** {@link OPERATOR_PEER}, or the name of a replica that asks its peers. */
  readonly asker: string
  readonly id: string
}

/** The group that a question is about. */
export interface GroupPlace {
  readonly connection: Connection
  readonly group: string
}

/** The partition that a question is about. Signatures need the group's descriptor. */
export interface InspectedPartition {
  readonly connection: Connection
  readonly group: GroupDescriptor
  readonly partition: Partition
}

const [KIB, MIB] = [1024, 1024 * 1024]

/** A status request is at most this long. A longer request on its subject belongs to another question. */
const STATUS_ID_BYTES_MAX = 64

/** Several questions share these subjects, which the servers reserve for the operator and for each replica. */
const STATUS_SUBJECTS = {
  audience: "all",
  requestSubject: ({ group }: GroupPlace) => `status.${group}`,
  answerSubject: ({ group }: GroupPlace, { replica }: Pick<Route, "replica">) => `status.${group}.${replica}`,
  answerBytesMax: 8 * MIB, // holds the longest history of a run, as Base64
  isDroppable: true,
} as const

/** Asks for each replica's status report. The asker validates the fields that it uses. A replica that is too old counts as silent. */
export const STATUS: Question<GroupPlace, undefined, ReplicaReport> = {
  ...STATUS_SUBJECTS,
  encodeRequest: (_, { id }) => Buffer.from(id),
  decodeRequest: (bytes) => ({ id: textOf(bytes), request: undefined }),
  encodeAnswer: (report, id) => encodeJson({ survey: id, ...report }),
  decodeAnswer(bytes, id) {
    const report = SURVEY.decodeAnswer(bytes, id)
    return report === TOO_OLD ? undefined : report
  },
  requestBytesMax: STATUS_ID_BYTES_MAX,
  requestsPerSecond: 100,
  resendMs: 400,
}

/** Takes the place of the report of a replica of Lockstep 0.2.0 or earlier, which nothing may read. */
export const TOO_OLD = "too old"

/** Like {@link STATUS}, but tells a replica that is too old from a silent one. Every report since 0.3.0 has `inheritsOptions`. */
export const SURVEY: Question<GroupPlace, undefined, ReplicaReport | typeof TOO_OLD> = {
  ...STATUS,
  encodeAnswer: (report, id) => encodeJson({ survey: id, ...(report !== TOO_OLD && report) }),
  decodeAnswer(bytes, id) {
    const { survey, ...report }: ReplicaReport & { survey: unknown } = JSON.parse(textOf(bytes))
    if (survey !== id) return undefined
    return Object.hasOwn(report, "inheritsOptions") ? report : TOO_OLD
  },
}

/** Asks what is slow. Only a replica that finds something answers, so asking often is cheap. The asker validates the answer. */
export const SLOWNESS: Question<GroupPlace, undefined, unknown> = {
  ...STATUS_SUBJECTS,
  encodeRequest: (_, { id }) => padded(JSON.stringify({ slowness: id })),
  decodeRequest(bytes) {
    const { slowness: id } = decodeJson(bytes)
    return typeof id === "string" ? { id, request: undefined } : undefined
  },
  encodeAnswer: (slow, id) => encodeJson({ slowness: id, slow }),
  decodeAnswer(bytes, id) {
    const { slowness, slow } = decodeJson(bytes)
    return slowness === id ? slow : undefined
  },
  requestBytesMax: KIB,
  requestsPerSecond: 20,
  resendMs: 500,
}

/** Asks for details of one partition's outbox. The asker validates the answer. */
export const OUTBOX: Question<GroupPlace, OutboxQuery, unknown> = {
  ...STATUS_SUBJECTS,
  encodeRequest: ({ partition, appliedMin, question }, { id }) =>
    padded(JSON.stringify({ query: id, partition, appliedMin, question })),
  decodeRequest(bytes) {
    const { query: id, ...request }: OutboxQuery & { query: unknown } = JSON.parse(textOf(bytes))
    return typeof id === "string" && isOutboxQuery(request) ? { id, request } : undefined
  },
  encodeAnswer: (answer, id) => encodeJson({ query: id, answer }),
  decodeAnswer(bytes, id) {
    const { query, answer } = decodeJson(bytes)
    return query === id ? answer : undefined
  },
  requestBytesMax: 8 * KIB,
  requestsPerSecond: 100,
  resendMs: 200,
}

/**
 * Asks what a replica stores of the named classes, and of those that it has removed. A replica answers only while all
 * its partitions are up to date. The asker validates the answer.
 */
export const CLASS_CENSUS: Question<
  GroupPlace,
  ReadonlyArray<string>,
  {
    readonly classes: ReadonlyArray<ClassData>
    readonly shapes: ReadonlyArray<ClassShape>
    readonly stored: ReadonlyArray<ClassShape>
  }
> = {
  ...STATUS_SUBJECTS,
  encodeRequest: (types, { id }) => padded(JSON.stringify({ census: id, types })),
  decodeRequest(bytes) {
    const { census: id, types } = decodeJson(bytes)
    return typeof id === "string" && Array.isArray(types) ? { id, request: types.map(String) } : undefined
  },
  encodeAnswer: (answer, id) => encodeJson({ census: id, ...answer }),
  decodeAnswer(bytes, id) {
    const { census, classes, shapes, stored } = JSON.parse(textOf(bytes))
    return census === id ? { classes, shapes, stored } : undefined
  },
  requestBytesMax: 256 * KIB,
  requestsPerSecond: 5,
  resendMs: 500,
}

/** Asks for recent calls and errors. A signed group's `descriptor` lets the operator sign the request's id. */
export const ACTIVITY: Question<
  GroupPlace & { readonly descriptor: GroupDescriptor | undefined },
  ActivityQuery,
  ActivityReport,
  ActivityQuery & { readonly proof: string }
> = {
  ...STATUS_SUBJECTS,
  encodeRequest: ({ activity, onlyActors }, { id }, place) =>
    padded(JSON.stringify({ query: id, activity, onlyActors, proof: operatorProofOf(id, place) })),
  decodeRequest(bytes) {
    const { query: id, activity, onlyActors, proof } = decodeJson(bytes)
    if (typeof id !== "string" || typeof activity !== "object" || activity === null) return undefined
    return {
      id,
      request: {
        activity: { ...activity },
        onlyActors: onlyActors === true,
        proof: typeof proof === "string" ? proof : "",
      },
    }
  },
  encodeAnswer: (report, id) => encodeJson({ query: id, ...report }),
  decodeAnswer(bytes, id) {
    const text = textOf(bytes)
    if (!text.includes(id)) return undefined // spares parsing the answer to another request
    const { query, ...report }: ActivityReport & { query: unknown } = JSON.parse(text)
    return query === id ? report : undefined
  },
  requestBytesMax: 16 * KIB,
  requestsPerSecond: 50,
  resendMs: Infinity, // the asker polls anyway
}

/** No message has this subject, so a proof is valid for nothing else. */
const PROOF_SUBJECT = "activity"

/** Signs a request's id or claim. Returns undefined in a group without signatures. */
function operatorProofOf(
  claim: string,
  { connection, descriptor }: GroupPlace & { readonly descriptor: GroupDescriptor | undefined },
): string | undefined {
  const signer = descriptor && messageSignerForLog(connection.key, logIdentityOf(descriptor, Partition(0)))
  const signed = signer?.signPacket(PROOF_SUBJECT, Buffer.from(claim))
  return signed && Buffer.from(signed).toString("base64")
}

/**
 * Returns whether the operator has signed the id of an {@link ACTIVITY} request, or the claim of a {@link LIFT}. The
 * result is always true in a group without signatures.
 */
export function isOperatorProof(proof: string, id: string, group: GroupDescriptor): boolean {
  const verifier = signatureVerifierForLog(logIdentityOf(group, Partition(0)))
  if (verifier === undefined) return true
  const signed = verifier.verifyMessage(PROOF_SUBJECT, Buffer.from(proof, "base64"), () => OPERATOR_SOURCE)
  return id !== "" && textOf(signed) === id
}

/**
 * Asks for the description of a replica's classes, as a caller. `known` is the digest of the one that the asker has.
 * The request's id is a client id, because callers may subscribe only to the subjects of votes.
 */
export const DESCRIPTION: Question<GroupPlace, { readonly known: string }, Uint8Array> = {
  audience: "each",
  requestSubject: ({ group }, { replica }) => descriptionRequestSubject(group, replica),
  answerSubject: ({ group }, { replica, id }) => voteSubject(group, replica, ClientId(id)),
  createId: () => `c${randomBytes(12).toString("hex")}`,
  encodeRequest: ({ known }, { id }) => padded(`describe ${id} ${known}`),
  decodeRequest(bytes) {
    const [, id, known] = /^describe (c[0-9a-f]{24}) ([0-9a-f]*) *$/.exec(textOf(bytes)) ?? []
    return id === undefined || known === undefined ? undefined : { id, request: { known } }
  },
  encodeAnswer: (description) => description,
  decodeAnswer: (bytes) => bytes,
  requestBytesMax: 256,
  answerBytesMax: 16 * MIB,
  requestsPerSecond: Infinity, // the handler limits only whole descriptions
  resendMs: Infinity,
  isDroppable: false,
}

/** {@link DESCRIPTION} for the operator, who may not use the subjects of calls. */
export const OPERATOR_DESCRIPTION: typeof DESCRIPTION = {
  ...DESCRIPTION,
  audience: STATUS_SUBJECTS.audience,
  requestSubject: STATUS_SUBJECTS.requestSubject,
}

/** The answer to an asker that already has the replica's description. */
export const DESCRIPTION_UNCHANGED = Buffer.from("=")

/** Returns the short digest by which a request names a description. */
export function descriptionDigestOf(bytes: Uint8Array): string {
  return digest(bytes).slice(0, 32)
}

/** Asks what state a replica holds, or tells it to checkpoint, compact or retire. */
export const OFFER: Question<GroupPlace, OfferRequest, Offer> = {
  audience: "each",
  requestSubject: ({ group }, { replica }) => `transfer.${group}.offer.${replica}.${OPERATOR_PEER}`,
  answerSubject: ({ group }, { replica }) => `transfer.${group}.offer.${OPERATOR_PEER}.${replica}`,
  encodeRequest: (request, { id }) => encodeJson({ id, ...request }),
  decodeRequest(bytes) {
    const { id, ...request } = decodeJson(bytes)
    return typeof id === "string" && isOfferRequest(request) ? { id, request } : undefined
  },
  encodeAnswer: (offer, id) => encodeJson({ id, ...offer }),
  decodeAnswer(bytes, id) {
    const { id: answered, ...offer } = decodeJson(bytes)
    return answered === id && isOffer(offer) ? offer : undefined
  },
  requestBytesMax: 8 * KIB,
  answerBytesMax: 4 * MIB,
  requestsPerSecond: Infinity,
  resendMs: 100,
  isDroppable: false,
}

/**
 * Tells a replica that executes calls alone to end its quarantine. The answer says whether the replica has accepted
 * the operator's signature. The subjects are those of {@link OFFER}, whose decoders ignore these bytes.
 */
export const LIFT: Question<
  GroupPlace & { readonly descriptor: GroupDescriptor },
  undefined,
  boolean,
  string
> = {
  ...OFFER,
  encodeRequest: (_, route, place) =>
    encodeJson({ lift: route.id, proof: operatorProofOf(liftClaimOf(route), place) }),
  decodeRequest(bytes) {
    const { lift: id, proof } = decodeJson(bytes)
    return typeof id === "string" ? { id, request: typeof proof === "string" ? proof : "" } : undefined
  },
  encodeAnswer: (isLifted, id) => encodeJson({ lift: id, isLifted }),
  decodeAnswer(bytes, id) {
    const { lift, isLifted } = decodeJson(bytes)
    return lift === id ? isLifted === true : undefined
  },
  failureOf: () => false,
  requestsPerSecond: 50,
}

/** Returns the text that the operator signs for a {@link LIFT}, so that the proof is valid for no other request. */
export function liftClaimOf({ replica, id }: Route): string {
  return `lift ${replica} ${id}`
}

export interface MoveRequest {
  readonly partition: number
  readonly epoch: number
}

/**
 * Tells a replica that a partition's metadata has a roster of this epoch, and asks for its progress there. The
 * subjects are those of {@link OFFER}, whose decoders ignore these bytes.
 */
export const MOVE: Question<GroupPlace, MoveRequest, MoveProgress> = {
  audience: "each",
  requestSubject: OFFER.requestSubject,
  answerSubject: OFFER.answerSubject,
  encodeRequest: (request, { id }) => encodeJson({ move: id, ...request }),
  decodeRequest(bytes) {
    const { move: id, partition, epoch } = decodeJson(bytes)
    return typeof id === "string"
      ? { id, request: { partition: Number(partition), epoch: Number(epoch) } }
      : undefined
  },
  encodeAnswer: (answer, id) => encodeJson({ move: id, ...answer }),
  decodeAnswer(bytes, id) {
    const { move, ...answer }: MoveProgress & { move: unknown } = JSON.parse(textOf(bytes))
    const { epoch, applied, durable, obstacle, roster } = answer
    if (move !== id || ![epoch, applied, durable].every(Number.isSafeInteger)) return undefined
    return {
      ...answer,
      obstacle: obstacle && printable(obstacle.slice(0, 1000)),
      roster: roster ?? undefined,
      awaited: Array.isArray(answer.awaited) ? answer.awaited : undefined,
    }
  },
  requestBytesMax: 8 * KIB,
  answerBytesMax: 64 * KIB,
  requestsPerSecond: 500,
  resendMs: 250,
  isDroppable: false,
}

export interface SplitRequest {
  /** The partitions that the replica should prepare, if any. */
  readonly wanted: Partitioning | undefined
  /** The number in the group's metadata. A replica that knows a lower one reads the metadata. */
  readonly published: number
}

export interface SplitAnswer {
  readonly progress: ReadonlyArray<readonly [partition: number, progress: SplitProgress]>
  readonly decides: string
  /** The number of voters that must report the same, according to this replica. */
  readonly quorum: number
  /** The reason that the replica cannot read the logs of new partitions. */
  readonly obstacle?: string | undefined
}

/**
 * Asks for the state of splits in all partitions that a replica hosts. The subjects are those of {@link OFFER}, whose
 * decoders ignore these bytes.
 */
export const SPLIT: Question<GroupPlace, SplitRequest, SplitAnswer> = {
  audience: "each",
  requestSubject: OFFER.requestSubject,
  answerSubject: OFFER.answerSubject,
  encodeRequest: ({ wanted, published }, { id }) => encodeJson({ split: id, ...wanted, published }),
  decodeRequest(bytes) {
    const { split: id, partitions, tags, published } = decodeJson(bytes)
    const isCount = Number.isInteger(partitions) && Number(partitions) <= PARTITIONS_MAX
    const wanted = isCount ? { partitions: Number(partitions), tags: tags === true } : undefined
    const request = { wanted, published: Number(published) }
    return typeof id === "string" ? { id, request } : undefined
  },
  encodeAnswer: (answer, id) => encodeJson({ split: id, ...answer }),
  decodeAnswer(bytes, id) {
    const { split, progress, decides, quorum, obstacle }: SplitAnswer & { split: unknown } = JSON.parse(
      textOf(bytes),
    )
    if (split !== id || !progress.every(([, { applied }]) => Number.isSafeInteger(applied))) return undefined
    return {
      progress,
      decides,
      quorum: Number(quorum),
      obstacle: obstacle && printable(obstacle.slice(0, 1000)),
    }
  },
  requestBytesMax: 8 * KIB,
  answerBytesMax: 4 * MIB,
  requestsPerSecond: 200,
  resendMs: 100,
  isDroppable: true,
}

/** The reply to an {@link INSPECTION}. The asker validates `answer`. */
export type InspectionReply = { readonly answer: unknown } | { readonly error: string }

/** Asks about actors and dissents, as the operator or as a peer. The handler verifies the signed question. */
export const INSPECTION: Question<InspectedPartition, InspectionQuestion, InspectionReply, Uint8Array> = {
  audience: "each",
  requestSubject: ({ group, partition }, { replica, asker }) =>
    `transfer.${group.group}.inspect-${partition}.${replica}.${asker}`,
  answerSubject: ({ group, partition }, { replica, asker }) =>
    `transfer.${group.group}.inspected-${partition}.${asker}.${replica}`,
  encodeRequest(question, route, place) {
    const signer = messageSignerForLog(place.connection.key, logIdentityOf(place.group, place.partition))
    const [subject, plain] = [INSPECTION.requestSubject(place, route), encode(question)]
    return encode({ id: route.id, question: signer?.signPacket(subject, plain) ?? plain })
  },
  decodeRequest(bytes) {
    const { id, question } = decodeObject(bytes)
    const isValid = typeof id === "string" && id.length <= 64 && question instanceof Uint8Array
    return isValid ? { id, request: question } : undefined
  },
  encodeAnswer: (reply, id) => encode({ id, ...reply }),
  decodeAnswer(bytes, id) {
    const { id: answered, answer, error } = decodeObject(bytes)
    if (answered !== id) return undefined
    return typeof error === "string" ? { error } : { answer }
  },
  failureOf: (cause) => ({ error: String(cause).slice(0, 1000) }),
  requestBytesMax: 64 * KIB,
  answerBytesMax: 8 * MIB,
  requestsPerSecond: 50,
  resendMs: 250,
  isDroppable: true,
}

/** One replica's view of the current term and primary. */
export interface CurrentPrimaryReport {
  /** The term number, which increases with each new primary. */
  readonly term: number
  readonly primary: string | undefined
  readonly inSync: ReadonlyArray<string>
  /** True if the sender is the primary and holds a lease, during which no other replica can become the primary. */
  readonly isSure: boolean
}

/**
 * Tells the primary to hand its role to a replica. Every replica answers with its view. The request has no id, and
 * only the servers' permissions restrict who sends it. On the wire, `epoch` is the term and `master` the primary.
 */
export const HAND_OVER: Question<
  GroupPlace & { readonly partition: Partition },
  ReplicaId,
  CurrentPrimaryReport
> = {
  audience: "all",
  requestSubject: ({ group, partition }) => handOverSubject(group, partition),
  answerSubject: ({ group, partition }, { replica }) =>
    currentPrimaryReportSubject(group, partition, replica),
  encodeRequest: (to) => encode({ handOverTo: to }),
  decodeRequest(bytes) {
    const { handOverTo } = decodeObject(bytes)
    return typeof handOverTo === "string" ? { id: "", request: ReplicaId(handOverTo) } : undefined
  },
  encodeAnswer: ({ term, primary = "", inSync, isSure }) =>
    encode({ epoch: term, master: primary, inSync, isSure }),
  decodeAnswer(bytes) {
    const { epoch, master, inSync, isSure } = decodeObject(bytes)
    if (!Array.isArray(inSync)) return undefined
    const primary = master === "" ? undefined : String(master)
    return { term: Number(epoch), primary, inSync: inSync.map(String), isSure: isSure === true }
  },
  requestBytesMax: 8 * KIB,
  answerBytesMax: 64 * KIB,
  requestsPerSecond: Infinity,
  resendMs: 250,
  isDroppable: false,
}

/** Makes a request on the status subject too long to be taken for a status request. */
function padded(text: string): Buffer {
  return Buffer.from(text.padEnd(STATUS_ID_BYTES_MAX + 1))
}

function textOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString()
}

function encodeJson(value: object): Buffer {
  return Buffer.from(JSON.stringify(value))
}

function decodeJson(bytes: Uint8Array): Readonly<Record<string, unknown>> {
  return { ...JSON.parse(textOf(bytes)) }
}
