import type { DynamicClient } from "lockstep/dynamic"
import { type Access, accessOf } from "./access.ts"
import { Authorizer } from "./authorizer.ts"
import { answerCall } from "./call.ts"
import type { Caller } from "./caller.ts"
import { answerEvents, retryResponse } from "./events.ts"
import { type Exchange, type Grant, jsonResponse } from "./exchange.ts"
import { openedApiOf } from "./exposure.ts"
import { type FailureListener, failureListenerOf } from "./failure-log.ts"
import { answerKeys } from "./keys.ts"
import { resolveLimits } from "./limits.ts"
import { DocumentCache, jsonParametersOf } from "./openapi/document.ts"
import {
  type Gateway,
  type GatewayLimits,
  type GatewayOptions,
  type GatewayTarget,
  warnOfUnknownOptions,
} from "./options.ts"
import { Origins } from "./origins.ts"
import { checkMethod, problemOf, problemResponse, quote, Refusal } from "./problem.ts"
import { Readiness } from "./readiness.ts"
import { answerRun } from "./runs.ts"
import { parseEventsPath, parserOf, type TargetParser } from "./target.ts"
import { annotate, withTelemetry } from "./telemetry.ts"
import { normalizeBasePath, pathOf, publicBasePathOf } from "./url.ts"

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
  warnOfUnknownOptions(options)
  const [limits, basePath] = [resolveLimits(options), normalizeBasePath(options.basePath)]
  const access = accessOf(options, limits)
  const onError = failureListenerOf(options)
  const [origins, authorizer] = [new Origins(options), new Authorizer(options, access.permanent, limits)]
  const readiness = new Readiness(access.permanent, onError)
  const [documents, isOpen] = [new DocumentCache(), options.callers === "open"]
  const shared = { origins, access, authorizer, readiness, documents, isOpen, basePath, limits, onError }

  let closing: Promise<void> | undefined
  const close = (): Promise<void> => {
    readiness.close()
    return (closing ??= access.close())
  }
  const handler = origins.withCors((request) =>
    request.method === "HEAD" ? route(shared, request).then(withoutBody) : route(shared, request),
  )
  const fetch = withTelemetry(handler, { basePath, traceKeys: options.connect.traceKeys })
  return { fetch, close, [Symbol.asyncDispose]: close }
}

interface Shared {
  readonly origins: Origins
  readonly access: Access
  readonly authorizer: Authorizer
  readonly readiness: Readiness
  readonly documents: DocumentCache
  readonly isOpen: boolean
  readonly basePath: string
  readonly limits: GatewayLimits
  readonly onError: FailureListener
}

const ROUTES = [
  "/actors/{class}/{key}/{method}",
  "/actors/{class}",
  "/runs/{id}",
  "/events/{class}",
  "/openapi.json",
]

function route(shared: Shared, request: Request): Promise<Response> {
  const path = pathOf(request.url, shared.basePath)
  const parse = parserOf(path)
  if (parse !== undefined) return handle(shared, request, path, parse)
  if (path === "/healthz") return probe(request, () => undefined)
  if (path === "/readyz") return probe(request, () => shared.readiness.check())
  const detail = `${quote(path)} is no route. Choose from: ${ROUTES.map((one) => shared.basePath + one).join(", ")}.`
  return Promise.resolve(problemResponse(problemOf(new Refusal("NotFound", detail), "no")))
}

function withoutBody({ body, status, headers }: Response): Response {
  body?.cancel().catch(() => undefined) // the stream has failed already
  return new Response(null, { status, headers })
}

/** Admits a request, answers it, and turns any error into a problem. */
async function handle(
  shared: Shared,
  request: Request,
  path: string,
  parse: TargetParser,
): Promise<Response> {
  const { origins, access, authorizer, basePath, limits, onError } = shared
  let caller: Caller | undefined
  let exchange: Exchange | undefined
  try {
    origins.check(request, path)
    caller = access.identify(request)
    caller?.admit()
    const reader = caller?.client ?? (await (caller?.connect() ?? authorizer.clientFor(request)))
    const target = await parse({ request, limits }, path, reader)
    const grant: Grant =
      caller === undefined ? await authorizer.admit(request, target, reader) : { caller, isPublic: false }
    caller = grant.caller
    const { user, isPublic } = grant
    exchange = {
      request,
      basePath,
      limits,
      caller,
      user,
      isPublic,
      target: undefined,
      worstEffect: "no",
      session: "",
    }
    return await answer(shared, exchange, caller.client ?? (await caller.connect()), target)
  } catch (error) {
    const problem = problemOf(error, exchange?.worstEffect ?? "no")
    annotate(request, { problem: problem.code })
    if (problem.status >= 500)
      onError(error, { status: problem.status, caller: caller?.name, target: exchange?.target })
    const session = exchange?.session ? { "lockstep-session": exchange.session } : undefined
    const retry = parse === parseEventsPath ? retryResponse(request, problem) : undefined
    return retry ?? problemResponse(problem, error instanceof Refusal ? error.headers : session)
  } finally {
    annotate(request, { caller: caller?.name, target: exchange?.target })
  }
}

function answer(
  { documents, isOpen }: Shared,
  exchange: Exchange,
  client: DynamicClient,
  target: GatewayTarget,
): Response | Promise<Response> {
  switch (target.kind) {
    case "call":
      return answerCall(exchange, client, target)
    case "keys":
      return answerKeys(exchange, client, target)
    case "events":
      return answerEvents(exchange, client, target)
    case "run":
      return answerRun(exchange, client, target)
    case "openapi": {
      checkMethod(exchange.request, "GET")
      const basePath = publicBasePathOf(exchange.request, exchange.basePath)
      const jsonParameters = jsonParametersOf(exchange.request.url)
      const { isPublic, caller } = exchange
      const api = isPublic ? openedApiOf(client.api, caller.name ?? "") : client.api
      return jsonResponse(documents.textOf(api, { basePath, isOpen, isPublic, jsonParameters }))
    }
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
