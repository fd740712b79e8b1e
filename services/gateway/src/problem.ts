import { type CommandEffect, type HttpProblem, httpProblemOf } from "lockstep"
import { InvalidJson, stringifyJson, toJson, UnknownTarget } from "lockstep/dynamic"

/** The status and title of each problem that the gateway itself finds. `httpProblemOf` has those of calls. */
const KINDS = {
  InvalidRequest: [400, "The request is malformed"],
  Unauthorized: [401, "The request has no valid credentials"],
  Forbidden: [403, "The caller is not allowed"],
  ForeignOrigin: [403, "The request comes from another origin"],
  NotFound: [404, "There is no such route, class or method"],
  UnknownRun: [404, "There is no such run"],
  MethodNotAllowed: [405, "The route does not take this HTTP method"],
  RequestTimeout: [408, "The request did not arrive in time"],
  UnknownCursor: [409, "The cursor is not one of this listing or stream"],
  UnknownSession: [409, "The session token is not one of this service"],
  BodyTooLarge: [413, "The body is too large"],
  UnsupportedBody: [415, "The body's type or encoding is not supported"],
  RateLimited: [429, "The caller has reached a limit"],
  HeadersTooLarge: [431, "The URL and headers are too large"],
  InternalError: [500, "The gateway failed"],
  Unavailable: [503, "The service is unavailable"],
} as const

/** A request that the gateway refuses before it sends a call. */
export class Refusal extends Error {
  override readonly name = "Refusal"
  readonly code: keyof typeof KINDS
  readonly headers: Readonly<Record<string, string>> | undefined

  constructor(
    code: keyof typeof KINDS,
    detail: string,
    options: { readonly headers?: Readonly<Record<string, string>>; readonly cause?: unknown } = {},
  ) {
    super(detail, options)
    this.code = code
    this.headers = options.headers
  }
}

/** A problem of the gateway. `path` locates an invalid value in the arguments. */
export interface Problem extends HttpProblem {
  readonly path?: string
}

/** Returns the problem for any error. `worstEffect` is the most that the request can have done so far. */
export function problemOf(error: unknown, worstEffect: "no" | "unknown"): Problem {
  if (error instanceof Refusal) return ownProblem(error.code, error.message, "no")
  if (error instanceof UnknownTarget) return ownProblem("NotFound", `${error.target}: ${error.detail}.`, "no")
  const problem = httpProblemOf(error)
  if (problem === undefined)
    return ownProblem("InternalError", "The gateway's log has the cause.", worstEffect)
  return {
    ...problem,
    ...(worstEffect === "no" && { tookEffect: "no" }),
    ...(worstEffect === "no" &&
      problem.tookEffect === "unknown" &&
      problem.retryAfter !== undefined && {
        detail: "The replicas have not answered in time. The request changes nothing; repeat it.",
      }),
    ...(problem.data !== undefined && { data: toJson(problem.data) }),
    ...(error instanceof InvalidJson && error.path !== "" && { path: error.path }),
  }
}

export function problemResponse(problem: Problem, headers?: Readonly<Record<string, string>>): Response {
  return new Response(stringifyJson(problem), {
    status: problem.status,
    headers: {
      "content-type": PROBLEM_TYPE,
      "cache-control": "no-store",
      "x-content-type-options": "nosniff",
      ...(problem.retryAfter !== undefined && { "retry-after": String(problem.retryAfter) }),
      ...headers,
    },
  })
}

export const PROBLEM_TYPE = "application/problem+json"

/** Throws unless the request has one of these methods. A route that takes GET also takes HEAD. */
export function checkMethod({ method }: Request, allowed: "GET" | "POST" | "GET, POST", hint = ""): void {
  if (method === allowed) return
  const allow = allowed.replace("GET", "GET, HEAD")
  if (!allow.split(", ").includes(method))
    throw new Refusal("MethodNotAllowed", `${hint}Use ${allowed.replace(", ", " or ")}, not ${method}.`, {
      headers: { allow },
    })
}

export function unknownRunRefusal(id: string): Refusal {
  return new Refusal(
    "UnknownRun",
    `There is no run ${quote(id)}. Use the id that its start returned. A run is forgotten at most a day after its end.`,
  )
}

/** Returns a caller's text for use in a message, in quotes and of bounded length. */
export function quote(text: string): string {
  return JSON.stringify(text.length > 80 ? `${text.slice(0, 80)}…` : text)
}

function ownProblem(code: keyof typeof KINDS, detail: string, tookEffect: CommandEffect): Problem {
  const [status, title] = KINDS[code]
  const retry = status === 429 || status === 503 ? { retryAfter: 1 } : undefined
  return { type: `urn:lockstep:problem:${code}`, title, status, detail, code, tookEffect, ...retry }
}
