import { randomUUID } from "node:crypto"
import { encode, OPERATOR_SOURCE, type Partition, type ReplicaId } from "@lockstep/core"
import {
  type Connection,
  type GroupDescriptor,
  logIdentityOf,
  messageSignerForLog,
  openRequestSender,
  signatureVerifierForLog,
} from "@lockstep/nats"
import { OPERATOR_PEER } from "../backup/offers.ts"
import { RateLimiter } from "../timing/rate-limiter.ts"
import { Fragmenter } from "../transport/fragmenter.ts"
import { checkpointTransferSenderOf, checkpointTransferSubject } from "../transport/subjects.ts"
import { decodeObject, type InspectionQuestion, isQuestion } from "../reports/inspection.ts"

/** @internal The reason why a replica gave no answer. */
export type Unanswered =
  | { readonly _tag: "Stopped" | "EarlierRelease" | "Silent" | "Forbidden" }
  | { readonly _tag: "Failed"; readonly error: string }

/** One partition of a group. */
export interface InspectedPartition {
  readonly connection: Connection
  readonly group: GroupDescriptor
  readonly partition: Partition
}

const QUESTION_BYTES_MAX = 64 * 1024
const ANSWER_BYTES_MAX = 8 * 1024 * 1024
const QUESTIONS_PER_SECOND = 50
const OPEN_QUESTIONS_MAX = 16
const RESEND_MS = 250
/** A replica that switches servers has no subscription for a moment. */
const MISSES_MAX = 2

/**
 * @internal Asks replicas a question, as the operator or as the replica `from`. The answers are not validated.
 * Resolves when no further answer can come, or after `timeoutMs`.
 */
export async function askReplicas(
  place: InspectedPartition,
  question: InspectionQuestion,
  of: { readonly replicas: ReadonlyArray<string>; readonly timeoutMs: number; readonly from?: string },
): Promise<ReadonlyMap<string, { readonly _tag: "Answered"; readonly answer: unknown } | Unanswered>> {
  const { connection, group, partition } = place
  const { replicas, from = OPERATOR_PEER } = of
  const [id, fragmenter] = [randomUUID(), new Fragmenter(ANSWER_BYTES_MAX)]
  const results = new Map<string, { readonly _tag: "Answered"; readonly answer: unknown } | Unanswered>()
  const { promise, resolve } = Promise.withResolvers<void>()
  const settle = (replica: string, result: Parameters<typeof results.set>[1]): void => {
    if (replicas.includes(replica) && !results.has(replica)) results.set(replica, result)
    if (results.size === replicas.length) resolve()
  }
  const unsubscribe = connection.subscribe(inspectionSubject(place, "reply", from, "*"), (subject, part) => {
    const { id: answered, answer, error } = decodeObject(fragmenter.reassemble(subject, part))
    if (answered !== id) return
    const failure: Unanswered | undefined =
      typeof error !== "string"
        ? undefined
        : error === FORBIDDEN
          ? { _tag: "Forbidden" }
          : { _tag: "Failed", error }
    settle(checkpointTransferSenderOf(subject), failure ?? { _tag: "Answered", answer })
  })
  const misses = replicas.map(() => 0)
  const sender = openRequestSender(connection, (index) => {
    const [replica = "", count = 0] = [replicas[index], misses[index]]
    misses[index] = count + 1
    if (count + 1 === MISSES_MAX) void absenceOf(place, replica, from).then((why) => settle(replica, why))
  })
  const signer = messageSignerForLog(connection.key, logIdentityOf(group, partition))
  const send = (): void => {
    for (const [index, replica] of replicas.entries()) {
      if (results.has(replica)) continue
      const [subject, plain] = [inspectionSubject(place, "ask", replica, from), encode(question)]
      const request = encode({ id, question: signer?.signPacket(subject, plain) ?? plain })
      for (const part of fragmenter.split(request, connection.payloadBytesMax))
        sender.send(subject, part, index)
    }
  }
  const timers = [setTimeout(resolve, replicas.length > 0 ? of.timeoutMs : 0), setInterval(send, RESEND_MS)]
  send()
  await Promise.race([promise, connection.closed])
  for (const timer of timers) clearTimeout(timer)
  sender.close()
  unsubscribe()
  return new Map(replicas.map((replica) => [replica, results.get(replica) ?? { _tag: "Silent" }]))
}

/** Every release subscribes to checkpoint transfers, and ignores an empty message there. */
async function absenceOf(place: InspectedPartition, replica: string, from: string): Promise<Unanswered> {
  const { connection, group, partition } = place
  let isStopped = false
  const sender = openRequestSender(connection, () => (isStopped = true))
  sender.send(checkpointTransferSubject(group.group, partition, replica, from), Buffer.alloc(0), 0)
  await connection.flush().catch(() => (isStopped = true))
  sender.close()
  return { _tag: isStopped ? "Stopped" : "EarlierRelease" }
}

/**
 * Answers the operator's questions and those of peers, until the returned function is called. A question is
 * repeated until it gets an answer, so `answer` may return undefined while it is not ready.
 */
export function serveInspection(
  place: InspectedPartition & { readonly replica: ReplicaId },
  answer: (question: InspectionQuestion) => Promise<unknown>,
): () => void {
  const { connection, group, partition, replica } = place
  const verifier = signatureVerifierForLog(logIdentityOf(group, partition))
  const [fragmenter, open] = [new Fragmenter(QUESTION_BYTES_MAX), new Set<string>()]
  const rates = {
    operator: new RateLimiter(QUESTIONS_PER_SECOND),
    peers: new RateLimiter(QUESTIONS_PER_SECOND),
  }
  const reply = (to: string, message: object): void => {
    for (const part of fragmenter.split(encode(message), connection.payloadBytesMax))
      connection.publishUnlessCongested(inspectionSubject(place, "reply", to, replica), part)
  }
  return connection.subscribe(inspectionSubject(place, "ask", replica, "*"), (subject, part) => {
    const [from, bytes] = [checkpointTransferSenderOf(subject), fragmenter.reassemble(subject, part)]
    const isOperator = from === OPERATOR_PEER
    if (bytes === undefined || bytes.length > QUESTION_BYTES_MAX) return
    if (open.size >= OPEN_QUESTIONS_MAX || !(isOperator ? rates.operator : rates.peers).take()) return
    const { id, question: signed } = decodeObject(bytes)
    if (typeof id !== "string" || id.length > 64 || open.has(id) || !(signed instanceof Uint8Array)) return
    const source = isOperator ? OPERATOR_SOURCE : `replica.${from}`
    const plain = verifier?.verifyMessage(subject, signed, () => source) ?? signed
    if (plain.length === 0) return reply(from, { id, error: FORBIDDEN })
    const question = decodeObject(plain)
    if (!isQuestion(question)) return reply(from, { id, error: "the question is malformed or unknown" })
    const isForPeers = question._tag === "Compare" || question._tag === "Keep"
    if (isOperator === isForPeers) return reply(from, { id, error: FORBIDDEN })
    open.add(id)
    void answer(question)
      .then((result) => result !== undefined && reply(from, { id, answer: result }))
      .catch((cause: unknown) => reply(from, { id, error: String(cause).slice(0, 1000) }))
      .finally(() => open.delete(id))
  })
}

const FORBIDDEN = "forbidden"

/** Has the form of a checkpoint transfer, which every release's permissions allow, and deny to callers. */
function inspectionSubject(
  { group, partition }: InspectedPartition,
  direction: "ask" | "reply",
  to: string,
  from: string,
): string {
  return `transfer.${group.group}.${direction === "ask" ? "inspect" : "inspected"}-${partition}.${to}.${from}`
}
