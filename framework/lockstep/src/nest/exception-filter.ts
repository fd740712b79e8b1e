import type { ServerResponse } from "node:http"
import { toJson } from "@lockstep/runtime/dynamic"
import { type ArgumentsHost, Catch, type ExceptionFilter, Logger } from "@nestjs/common"
import { throwError } from "rxjs"
import { httpProblemOf } from "../http-problem.ts"

/**
 * Answers a request that failed with one of Lockstep's errors, with the status and the RFC 9457 problem of
 * {@link httpProblemOf}. Logs the error if the status is 500 or more. Other exceptions never reach this filter.
 *
 * The filter works with Express and Fastify. A microservice's caller receives the problem as its error, and a
 * GraphQL resolver's error is left as it is.
 *
 * {@link LockstepModule} registers the filter. Nest tries the last filter first, so name this one again after a
 * filter that catches everything.
 *
 * @example
 * ```ts
 * import type { ExceptionFilter, INestApplication } from "@nestjs/common"
 * import { LockstepExceptionFilter } from "lockstep/nest"
 *
 * declare const app: INestApplication
 * declare const catchEverything: ExceptionFilter
 *
 * app.useGlobalFilters(catchEverything, new LockstepExceptionFilter())
 * ```
 */
export class LockstepExceptionFilter implements ExceptionFilter {
  readonly #logger = new Logger("Lockstep")

  /** Sends the response. Nest calls this method. */
  catch(error: unknown, host: ArgumentsHost): unknown {
    const problem = httpProblemOf(error)
    const transport = host.getType()
    if (problem === undefined || (transport !== "http" && transport !== "rpc")) throw error
    const { status, data, retryAfter } = problem
    if (status >= 500) this.#logger.error(error)
    const body = { ...problem, ...(data !== undefined && { data: toJson(data) }) }
    if (transport === "rpc") return throwError(() => body)
    const headers = {
      "content-type": "application/problem+json",
      ...(retryAfter !== undefined && { "retry-after": String(retryAfter) }),
    }
    return send(host.switchToHttp().getResponse(), { status, headers, text: JSON.stringify(body) })
  }
}

// Nest selects a filter with `instanceof`. This class matches exactly the errors that have a problem.
Catch(
  class extends Error {
    static override [Symbol.hasInstance](value: unknown): boolean {
      return httpProblemOf(value) !== undefined
    }
  },
)(LockstepExceptionFilter)

interface Answer {
  readonly status: number
  readonly headers: Readonly<Record<string, string>>
  readonly text: string
}

interface FastifyReply {
  readonly raw: ServerResponse
  code(status: number): this
  headers(headers: Answer["headers"]): this
  send(text: string): unknown
}

/** Express passes a `ServerResponse`. Fastify passes its reply, except to middleware. */
function send(response: ServerResponse | FastifyReply, { status, headers, text }: Answer): void {
  const raw = "raw" in response ? response.raw : response
  // The status is gone, so only a broken connection tells the caller that the body is incomplete.
  if (raw.headersSent) raw.destroy()
  else if ("raw" in response) response.code(status).headers(headers).send(text)
  else raw.writeHead(status, { ...headers, "content-length": Buffer.byteLength(text) }).end(text)
}
