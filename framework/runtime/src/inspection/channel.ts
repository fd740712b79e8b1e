import { OPERATOR_SOURCE, type ReplicaId } from "@lockstep/core"
import { logIdentityOf, signatureVerifierForLog } from "@lockstep/nats"
import { Inquiry } from "../control/ask.ts"
import { INSPECTION, type InspectedPartition, type InspectionReply } from "../control/questions.ts"
import { serve } from "../control/serve.ts"
import { OPERATOR_PEER } from "../transport/subjects.ts"
import { decodeObject, type InspectionQuestion, isQuestion } from "../reports/inspection.ts"

/** @internal The reason why a replica gave no answer. */
export type Unanswered =
  | { readonly _tag: "Stopped" | "Silent" | "Forbidden" }
  | { readonly _tag: "Failed"; readonly error: string }

type Result = { readonly _tag: "Answered"; readonly answer: unknown } | Unanswered

const OPEN_QUESTIONS_MAX = 16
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
): Promise<ReadonlyMap<string, Result>> {
  const { replicas, from = OPERATOR_PEER } = of
  const misses = new Map<string, number>()
  using inquiry = new Inquiry(INSPECTION, place, { replicas, asker: from, validate: resultOf, onNoResponder })
  function onNoResponder(replica: string): void {
    misses.set(replica, (misses.get(replica) ?? 0) + 1)
    if (misses.get(replica) === MISSES_MAX) inquiry.settle(replica, { _tag: "Stopped" })
  }
  const { answers } = inquiry
  await inquiry.repeat(question, () => replicas.every((replica) => answers.has(replica)), of.timeoutMs)
  return new Map(replicas.map((replica) => [replica, answers.get(replica) ?? { _tag: "Silent" }]))
}

function resultOf(reply: InspectionReply): Result {
  if ("answer" in reply) return { _tag: "Answered", answer: reply.answer }
  return reply.error === FORBIDDEN ? { _tag: "Forbidden" } : { _tag: "Failed", error: reply.error }
}

/**
 * Answers the operator's questions and those of peers, until the returned function is called. A question is
 * repeated until it gets an answer, so `answer` may return undefined while it is not ready.
 */
export function serveInspection(
  place: InspectedPartition & { readonly replica: ReplicaId },
  answer: (question: InspectionQuestion) => Promise<unknown>,
): () => void {
  const verifier = signatureVerifierForLog(logIdentityOf(place.group, place.partition))
  const open = new Set<string>()
  return serve(INSPECTION, place, (signed, route) => {
    const { id, asker } = route
    if (open.size >= OPEN_QUESTIONS_MAX || open.has(id)) return undefined
    const isOperator = asker === OPERATOR_PEER
    const source = isOperator ? OPERATOR_SOURCE : `replica.${asker}`
    const plain =
      verifier?.verifyMessage(INSPECTION.requestSubject(place, route), signed, () => source) ?? signed
    if (plain.length === 0) return { error: FORBIDDEN }
    const question = decodeObject(plain)
    if (!isQuestion(question)) return { error: "the question is malformed or unknown" }
    const isForPeers = question._tag === "Compare" || question._tag === "Keep"
    if (isOperator === isForPeers) return { error: FORBIDDEN }
    open.add(id)
    return answer(question)
      .then((result) => (result === undefined ? undefined : { answer: result }))
      .finally(() => open.delete(id))
  })
}

const FORBIDDEN = "forbidden"
