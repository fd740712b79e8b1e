import { randomUUID } from "node:crypto"
import { setTimeout as sleep } from "node:timers/promises"
import { digest, type Digest, ReplicaId } from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import { type ClassShape, isClassShapeArray } from "../classes/class-shape.ts"
import { Fragmenter } from "../transport/fragmenter.ts"

/**
 * An operator's request to one replica.
 *
 * - `Inspect` changes nothing.
 * - `Checkpoint` asks for a checkpoint of one partition that includes everything that the replica has now.
 * - `Compact` asks to erase the data of deleted actors from one partition. `seq` is the position of the request
 *   in the log of a state machine.
 * - `Retire` asks a running replica whose log is gone to save its state and stop.
 */
export type OfferRequest =
  | { readonly _tag: "Inspect" | "Retire" }
  | { readonly _tag: "Checkpoint"; readonly partition: number }
  | { readonly _tag: "Compact"; readonly partition: number; readonly seq?: number | undefined }

/** A replica's description of the state that it holds. Operators do not trust a single one. */
export interface Offer {
  /** False for a replica that waits for its group, and has only its files. */
  readonly isRunning: boolean
  /** Number of partitions that the replica has files of. */
  readonly partitions: number
  /** The kind of replication mode. */
  readonly mode: string
  readonly shapes: ReadonlyArray<ClassShape>
  /** Number of actors that the replica holds only until it can pass them to their owners. */
  readonly foreign?: number
  /** For each partition of a running replica, the position of its last durable checkpoint. */
  readonly durable?: ReadonlyArray<number>
  /** The log of the partition that was asked about, or else of the first. Empty if no file names a log. */
  readonly logId?: string
  /** The checkpoints that the replica serves, oldest first. `state` is the digest of the header. */
  readonly checkpoints?: ReadonlyArray<OfferedCheckpoint>
  /** A log position up to which the replica is known to have executed. */
  readonly executed?: number
  /** Why the checkpoints may lack acknowledged writes, as the predicate of a sentence. */
  readonly obstacle?: string
  /** True if the replica's release answers `Compact`. */
  readonly compacts?: boolean
  /** After `Compact`, why deleted data may remain. Each reason is the predicate of a sentence. */
  readonly caveats?: ReadonlyArray<string>
}

export interface OfferedCheckpoint {
  readonly seq: number
  readonly state: Digest
}

export function offeredCheckpointOf(kept: {
  readonly seq: number
  readonly header: Uint8Array
}): OfferedCheckpoint {
  return { seq: kept.seq, state: digest(kept.header) }
}

/** The name under which operators fetch checkpoints. Every release's permissions allow it. */
export const OPERATOR_PEER = ReplicaId("gate")

const RESEND_MS = 100
const OFFER_BYTES_MAX = 4 * 1024 * 1024

/**
 * Answers operators until the returned function is called. A request is repeated with the same id until it
 * gets an answer, so `answer` may return undefined while it is not ready.
 */
export function serveOffers(
  connection: Connection,
  { group, replica }: { readonly group: string; readonly replica: string },
  answer: (request: OfferRequest, id: string) => Offer | undefined,
): () => void {
  return connection.subscribe(offerSubject(group, replica, OPERATOR_PEER), (_, bytes) => {
    const { id, ...request } = parseObject(bytes)
    if (typeof id !== "string" || !isRequest(request)) return
    const offer = answer(request, id)
    if (offer === undefined) return
    const reply = Buffer.from(JSON.stringify({ id, ...offer }))
    for (const part of new Fragmenter().split(reply, connection.payloadBytesMax))
      connection.publish(offerSubject(group, OPERATOR_PEER, replica), part)
  })
}

/**
 * Sends a request to the replicas, and returns the answers by replica. Returns when all have answered, when
 * `isEnough` accepts the answers so far, or after `timeoutMs`.
 */
export async function requestOffers(
  connection: Connection,
  request: OfferRequest,
  of: {
    readonly group: string
    readonly replicas: ReadonlyArray<string>
    readonly timeoutMs: number
    readonly isEnough?: (offers: ReadonlyMap<string, Offer>) => boolean
  },
): Promise<ReadonlyMap<string, Offer>> {
  const { group, replicas, isEnough } = of
  const [id, offers, fragmenter] = [randomUUID(), new Map<string, Offer>(), new Fragmenter(OFFER_BYTES_MAX)]
  const unsubscribe = connection.subscribe(offerSubject(group, OPERATOR_PEER, "*"), (subject, part) => {
    const from = subject.slice(subject.lastIndexOf(".") + 1)
    const bytes = fragmenter.reassemble(from, part)
    const { id: answered, ...offer } = bytes === undefined ? {} : parseObject(bytes)
    if (answered === id && replicas.includes(from) && isOffer(offer)) offers.set(from, offer)
  })
  const deadlineMs = performance.now() + of.timeoutMs
  const isComplete = (): boolean => offers.size === replicas.length || isEnough?.(offers) === true
  while (!isComplete() && performance.now() < deadlineMs) {
    for (const replica of replicas.filter((name) => !offers.has(name)))
      connection.publish(
        offerSubject(group, replica, OPERATOR_PEER),
        Buffer.from(JSON.stringify({ id, ...request })),
      )
    await sleep(RESEND_MS)
  }
  unsubscribe()
  return new Map([...offers].toSorted(([a], [b]) => replicas.indexOf(a) - replicas.indexOf(b)))
}

/** Has the form of a checkpoint transfer, which every release's permissions allow. */
function offerSubject(group: string, to: string, from: string): string {
  return `transfer.${group}.offer.${to}.${from}`
}

function parseObject(bytes: Uint8Array): Readonly<Record<string, unknown>> {
  try {
    return { ...JSON.parse(Buffer.from(bytes).toString()) }
  } catch {
    return {}
  }
}

function isRequest(fields: Readonly<Record<string, unknown>>): fields is OfferRequest {
  const { _tag, partition, seq = 0 } = fields
  if (_tag === "Compact") return Number.isSafeInteger(partition) && Number.isSafeInteger(seq)
  return _tag === "Inspect" || _tag === "Retire" || (_tag === "Checkpoint" && Number.isSafeInteger(partition))
}

function isOffer(fields: Partial<Record<keyof Offer, unknown>>): fields is Offer {
  const { partitions, mode, shapes, checkpoints = [], caveats = [] } = fields
  return (
    Number.isSafeInteger(partitions) &&
    typeof mode === "string" &&
    isClassShapeArray(shapes) &&
    Array.isArray(caveats) &&
    caveats.every((caveat) => typeof caveat === "string") &&
    Array.isArray(checkpoints) &&
    checkpoints.every((one: Partial<OfferedCheckpoint> | null) => Number.isSafeInteger(one?.seq))
  )
}
