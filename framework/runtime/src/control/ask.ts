import { randomUUID } from "node:crypto"
import { type Connection, openRequestSender, type RequestSender } from "@lockstep/nats"
import { Fragmenter } from "../transport/fragmenter.ts"
import { OPERATOR_PEER, wildcardOf } from "../transport/subjects.ts"
import type { Question } from "./questions.ts"
import { until } from "./until.ts"

export interface InquiryOptions<Answer, Kept> {
  /** The replicas whose answers count. Default: all that answer. Required if each gets its own request. */
  readonly replicas?: ReadonlyArray<string>
  /** The replica that asks its peers. Default: the operator. */
  readonly asker?: string
  /** Returns what to keep of an answer. Returns undefined or throws for an invalid one, which a faulty replica can send. */
  readonly validate?: (answer: Answer, replica: string) => Kept | undefined
  /** Called when the server reports that one of `replicas` does not subscribe to its request. */
  readonly onNoResponder?: (replica: string) => void
  /** Replaces the question's interval. */
  readonly resendMs?: number
  /** A shorter first interval, which grows by half with each request. */
  readonly firstResendMs?: number
}

export interface AskOptions<Answer, Kept> extends InquiryOptions<Answer, Kept> {
  readonly timeoutMs: number
  /** Ends the wait before all `replicas` have answered. */
  readonly isEnough?: (answers: ReadonlyMap<string, Kept>) => boolean
  /** Time for further answers once there are enough, within `timeoutMs`. Default: 0. */
  readonly graceMs?: number
}

/**
 * Asks a group's replicas a question, and returns their latest answers by replica, in the order of `replicas`.
 * Resolves when all have answered, when the answers are enough, or after `timeoutMs`. Silent replicas are left out.
 */
export async function ask<Place extends { readonly connection: Connection }, Request, Answer, Kept = Answer>(
  question: Question<Place, Request, Answer, unknown>,
  place: NoInfer<Place>,
  request: NoInfer<Request>,
  options: AskOptions<NoInfer<Answer>, Kept>,
): Promise<ReadonlyMap<string, Kept>> {
  const { replicas, timeoutMs, isEnough, graceMs = 0 } = options
  using inquiry = new Inquiry(question, place, options)
  const { answers } = inquiry
  let enoughAtMs = Infinity
  const isOver = (): boolean => {
    const isComplete = replicas?.every((replica) => answers.has(replica)) === true
    if (isComplete || isEnough?.(answers) === true) enoughAtMs = Math.min(enoughAtMs, performance.now())
    return performance.now() >= enoughAtMs + graceMs
  }
  await inquiry.repeat(request, isOver, timeoutMs)
  return replicas === undefined
    ? answers
    : new Map([...answers].toSorted(([a], [b]) => replicas.indexOf(a) - replicas.indexOf(b)))
}

/** An open question, which collects answers until it is disposed. Use it where one `ask` is too short-lived. */
export class Inquiry<
  Place extends { readonly connection: Connection },
  Request,
  Answer,
  Kept = Answer,
> implements Disposable {
  /** All requests of an inquiry have this id. */
  readonly id: string
  readonly #question: Question<Place, Request, Answer, unknown>
  readonly #place: Place
  readonly #options: InquiryOptions<Answer, Kept>
  readonly #asker: string
  readonly #answers = new Map<string, Kept>()
  readonly #fragmenter: Fragmenter
  /** A request's token is its replica's index in `replicas`. */
  readonly #sender: RequestSender | undefined
  readonly #unsubscribe: () => void

  constructor(
    question: Question<Place, Request, Answer, unknown>,
    place: NoInfer<Place>,
    options: InquiryOptions<NoInfer<Answer>, Kept> = {},
  ) {
    const { replicas, asker = OPERATOR_PEER, onNoResponder } = options
    this.id = (question.createId ?? randomUUID)()
    this.#question = question
    this.#place = place
    this.#options = options
    this.#asker = asker
    this.#fragmenter = new Fragmenter(question.answerBytesMax)
    const pattern = question.answerSubject(place, { replica: "*", asker, id: this.id })
    this.#unsubscribe = place.connection.subscribe(pattern, (subject, part) =>
      this.#receive(wildcardOf(pattern, subject) ?? "", part),
    )
    this.#sender =
      onNoResponder &&
      openRequestSender(place.connection, (token) => {
        const replica = replicas?.[token]
        if (replica !== undefined) onNoResponder(replica)
      })
  }

  /** The latest valid answer of each replica. Only the subject names the replica, so none can speak for another. */
  get answers(): ReadonlyMap<string, Kept> {
    return this.#answers
  }

  /**
   * Repeats the request until `find` returns a value other than undefined and false, and returns its last value.
   * Also returns after `timeoutMs`, and once the connection has closed.
   */
  async repeat<Found>(request: Request, find: () => Found, timeoutMs: number): Promise<Found> {
    const { resendMs = this.#question.resendMs, firstResendMs = resendMs } = this.#options
    let [nextMs, intervalMs] = [0, firstResendMs]
    const read = (): { readonly found: Found; readonly isOver: boolean } => {
      const found = find()
      const isOver = (found !== undefined && found !== false) || this.#place.connection.nats.isClosed()
      if (!isOver && performance.now() >= nextMs) {
        this.send(request)
        nextMs = performance.now() + intervalMs
        intervalMs = Math.min(intervalMs * 1.5, resendMs)
      }
      return { found, isOver }
    }
    return (await until(read, { timeoutMs, isDone: ({ isOver }) => isOver })).found
  }

  /** Sends the request once. If each replica gets its own, `to` names them. Default: those that have not answered. */
  send(request: Request, to?: ReadonlyArray<string>): void {
    const [question, place, { replicas = [] }] = [this.#question, this.#place, this.#options]
    const isForAll = question.audience === "all"
    for (const replica of isForAll ? ["*"] : (to ?? replicas.filter((one) => !this.#answers.has(one)))) {
      const route = { replica, asker: this.#asker, id: this.id }
      const [subject, bytes] = [
        question.requestSubject(place, route),
        question.encodeRequest(request, route, place),
      ]
      for (const part of isForAll ? [bytes] : this.#fragmenter.split(bytes, place.connection.payloadBytesMax))
        if (isForAll || this.#sender === undefined) place.connection.publish(subject, part)
        else this.#sender.send(subject, part, replicas.indexOf(replica))
    }
  }

  /** Records an answer in the place of a replica that has given none, so that it is asked no more. */
  settle(replica: string, answer: Kept): void {
    if (!this.#answers.has(replica)) this.#answers.set(replica, answer)
  }

  [Symbol.dispose](): void {
    this.#sender?.close()
    this.#unsubscribe()
  }

  #receive(replica: string, part: Uint8Array): void {
    const { replicas, validate = (answer: unknown) => answer as Kept } = this.#options // `Kept` defaults to `Answer`
    if (replicas?.includes(replica) === false) return
    const bytes = this.#fragmenter.reassemble(replica, part)
    try {
      const decoded = bytes && this.#question.decodeAnswer(bytes, this.id)
      const answer = decoded === undefined ? undefined : validate(decoded, replica)
      if (answer !== undefined) this.#answers.set(replica, answer)
    } catch {
      // A faulty replica can send anything.
    }
  }
}
