import { Hono } from "hono"
import type { DynamicClient } from "lockstep/dynamic"
import { type Access, accessOf } from "./access.ts"
import { answerActors } from "./actors.ts"
import { answerEvents } from "./events.ts"
import { type Exchange, jsonResponse } from "./exchange.ts"
import { type FailureListener, failureListenerOf } from "./failure-log.ts"
import { resolveLimits } from "./limits.ts"
import { DocumentCache } from "./openapi/document.ts"
import type { Gateway, GatewayLimits, GatewayOptions } from "./options.ts"
import { checkMethod, problemOf, problemResponse, quote, Refusal } from "./problem.ts"
import { Readiness } from "./readiness.ts"
import { answerRuns } from "./runs.ts"
import { normalizeBasePath, pathOf } from "./url.ts"

/**
 * Returns the HTTP API of a project as a fetch handler, for any server that takes one. The gateway needs none of
 * the classes' code. It connects in the background, and answers 503 while it cannot. The server that mounts it
 * must provide TLS.
 *
 * Throws TypeError for invalid options.
 *
 * @example
 * ```ts
 * import { createGateway, createToken, hashToken } from "lockstep/gateway"
 *
 * const token = createToken()
 * await using gateway = createGateway({
 *   connect: { servers: "nats://127.0.0.1:4222" },
 *   callers: [{ name: "web", tokenHashes: [hashToken(token)] }],
 *   basePath: "/api",
 * })
 * const headers = { authorization: `Bearer ${token}` }
 * const response = await gateway.fetch(new Request("https://example.com/api/actors/Counter", { headers }))
 * ```
 */
export function createGateway(options: GatewayOptions): Gateway {
  const [limits, basePath] = [resolveLimits(options), normalizeBasePath(options.basePath)]
  const access = accessOf(options, limits)
  const onError = failureListenerOf(options)
  const readiness = new Readiness(access.permanent, onError)
  const documents = new DocumentCache()
  const shared = { access, basePath, limits, onError }

  // Hono would decode `%25` and `%2F` differently from other escapes, so the routes get the raw path.
  const app = new Hono({ getPath: ({ url }) => pathOf(url, basePath) })
  const route = (path: string, answer: Answer): unknown =>
    app.all(path, ({ req }) => handle(shared, req.raw, req.path, answer))
  route("/actors/*", answerActors)
  route("/runs/*", answerRuns)
  route("/events/*", answerEvents)
  route("/openapi.json", async ({ request }, client) => {
    checkMethod(request, "GET")
    return jsonResponse(
      documents.textOf(await client.describe(), { basePath, isOpen: options.callers === "open" }),
    )
  })
  app.all("/healthz", ({ req }) => probe(req.raw, () => undefined))
  app.all("/readyz", ({ req }) => probe(req.raw, () => readiness.check()))
  app.notFound(({ req }) => {
    const routes = [
      "/actors/{class}/{key}/{method}",
      "/actors/{class}",
      "/runs/{id}",
      "/events/{class}",
      "/openapi.json",
    ]
    const detail = `${quote(req.path)} is no route. Choose from: ${routes.map((one) => basePath + one).join(", ")}.`
    return problemResponse(problemOf(new Refusal("NotFound", detail), "no"))
  })

  let closing: Promise<void> | undefined
  const close = (): Promise<void> => {
    readiness.close()
    return (closing ??= access.close())
  }
  return { fetch: (request) => Promise.resolve(app.fetch(request)), close, [Symbol.asyncDispose]: close }
}

type Answer = (exchange: Exchange, client: DynamicClient) => Promise<Response>

interface Shared {
  readonly access: Access
  readonly basePath: string
  readonly limits: GatewayLimits
  readonly onError: FailureListener
}

/** Admits a request, answers it, and turns any error into a problem. */
async function handle(shared: Shared, request: Request, path: string, answer: Answer): Promise<Response> {
  const { access, basePath, limits, onError } = shared
  let exchange: Exchange | undefined
  try {
    const caller = access.identify(request)
    exchange = { request, path, basePath, caller, limits, target: undefined, worstEffect: "no", session: "" }
    caller.admit()
    return await answer(exchange, caller.client ?? (await caller.connect()))
  } catch (error) {
    const problem = problemOf(error, exchange?.worstEffect ?? "no")
    if (problem.status >= 500)
      onError(error, { status: problem.status, caller: exchange?.caller.name, target: exchange?.target })
    const session = exchange?.session ? { "lockstep-session": exchange.session } : undefined
    return problemResponse(problem, error instanceof Refusal ? error.headers : session)
  }
}

/** Answers a supervisor's probe, which has no token. */
async function probe(request: Request, check: () => Promise<void> | undefined): Promise<Response> {
  try {
    checkMethod(request, "GET")
    await check()
    return jsonResponse('{"status":"ok"}')
  } catch (error) {
    return problemResponse(problemOf(error, "no"), error instanceof Refusal ? error.headers : undefined)
  }
}
