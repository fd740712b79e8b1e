import type { Connection } from "@lockstep/nats"
import { RateLimiter } from "../timing/rate-limiter.ts"
import { Fragmenter } from "../transport/fragmenter.ts"
import { OPERATOR_PEER, wildcardOf } from "../transport/subjects.ts"
import type { Question, Route } from "./questions.ts"

/**
 * Answers a question as `place.replica`, until the returned function is called or the connection closes. Ignores
 * requests that are too long, malformed or too frequent. An asker repeats its request with the same id, so `handle`
 * may return undefined while it is not ready.
 */
export function serve<Place extends { readonly connection: Connection }, Answer, Received>(
  question: Question<Place, never, Answer, Received>,
  place: NoInfer<Place> & { readonly replica: string },
  handle: (request: Received, route: Route) => NoInfer<Answer | undefined | Promise<Answer | undefined>>,
): () => void {
  const { connection, replica } = place
  const fragmenter = new Fragmenter(question.requestBytesMax)
  const [operator, peers] = [limiterOf(question), limiterOf(question)]
  const reply = (answer: Answer | undefined, route: Route): void => {
    if (answer === undefined) return
    const subject = question.answerSubject(place, route)
    for (const part of fragmenter.split(question.encodeAnswer(answer, route.id), connection.payloadBytesMax))
      if (question.isDroppable) connection.publishUnlessCongested(subject, part)
      else connection.publish(subject, part)
  }
  const pattern = question.requestSubject(place, { replica, asker: "*" })
  return connection.subscribe(pattern, (subject, part) => {
    const asker = wildcardOf(pattern, subject) ?? OPERATOR_PEER
    // A request to all replicas is never split, and a status id may look like a fragment.
    const decoded = decodeRequest(
      question,
      question.audience === "all" ? part : fragmenter.reassemble(asker, part),
    )
    if (decoded === undefined) return
    if ((asker === OPERATOR_PEER ? operator : peers)?.take() === false) return
    const route = { replica, asker, id: decoded.id }
    const answer = handle(decoded.request, route)
    if (!(answer instanceof Promise)) return reply(answer, route)
    void answer
      .then((value) => reply(value, route))
      .catch((cause: unknown) => reply(question.failureOf?.(cause), route))
  })
}

function limiterOf({ requestsPerSecond }: { readonly requestsPerSecond: number }): RateLimiter | undefined {
  return Number.isFinite(requestsPerSecond) ? new RateLimiter(requestsPerSecond) : undefined
}

function decodeRequest<Received>(
  question: Pick<Question<never, never, unknown, Received>, "decodeRequest" | "requestBytesMax">,
  bytes: Uint8Array | undefined,
): { readonly id: string; readonly request: Received } | undefined {
  if (bytes === undefined || bytes.length > question.requestBytesMax) return undefined
  try {
    return question.decodeRequest(bytes)
  } catch {
    return undefined // malformed, or another question on the same subject
  }
}
