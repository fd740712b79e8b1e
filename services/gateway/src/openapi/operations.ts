import type { ApiClass, ApiMethod, ApiParameter, Json, JsonSchema } from "lockstep/dynamic"
import { PAGE_KEYS_MAX } from "../keys.ts"
import { KEY_SCHEMA, problemResponsesOf, referenceTo } from "./components.ts"
import type { Names } from "./names.ts"
import type { RunOperations } from "./runs.ts"
import { isUnconstrained, resultFormsOf, type Schemas } from "./schemas.ts"

/** The class whose operations are built, and the names that the document has used. */
interface Scope {
  readonly actorClass: ApiClass
  readonly names: Names
  readonly schemas: Schemas
  /** Undefined unless a caller may start a workflow. */
  readonly runs: RunOperations | undefined
}

/** Returns the operations of a method's path: POST, and GET too for a query. */
export function callOperationsOf(method: ApiMethod, { actorClass, names, schemas, runs }: Scope): Json {
  const tag = names.ofClass(actorClass.name)
  const id = names.newOperation(tag, method.name)
  const parameters = method.parameters?.map((one) => ({ ...one, schema: schemas.embed(id, one.schema) }))
  const { workflow } = method
  const results = workflow
    ? runs?.startResponsesOf(id, workflow.result)
    : resultResponsesOf(id, method, schemas)
  const shared = [
    referenceTo("parameters", "Key"),
    ...kindHeadersOf(method, actorClass),
    referenceTo("parameters", "Session"),
    referenceTo("parameters", "Traceparent"),
  ]
  const allowed = method.allow === undefined ? "" : ` Allowed callers: ${method.allow.join(", ")}.`
  const post = {
    operationId: id,
    tags: [tag],
    summary: `${actorClass.name}: ${method.name}`,
    description: `${workflow ? "Starts a run of a workflow" : `A ${method.kind}`}.${allowed}`,
    parameters: shared,
    ...(parameters?.length !== 0 && { requestBody: requestBodyOf(id, parameters, schemas) }),
    responses: { ...results, ...problemResponsesOf(413, 415) },
  }
  if (method.kind === "command") return { post }
  const { requestBody: _, ...common } = post
  return {
    get: {
      ...common,
      parameters: [...shared, ...(parameters ?? []).map(queryParameterOf)],
      responses: { ...results, ...problemResponsesOf() },
    },
    post: { ...post, operationId: names.newOperation(id, "post"), summary: `${post.summary}, with a body` },
  }
}

export function keysOperationOf({ actorClass, names }: Scope): Json {
  const tag = names.ofClass(actorClass.name)
  const limit = { type: "integer", minimum: 1, maximum: PAGE_KEYS_MAX, default: 100 }
  return {
    operationId: names.newOperation("list", tag, "keys"),
    tags: [tag],
    summary: `${actorClass.name}: list the keys`,
    description: "Returns one page of unsorted keys. A page with a `cursor` may be short or empty.",
    parameters: [
      { name: "limit", in: "query", schema: limit },
      { name: "cursor", in: "query", description: "From the previous page.", schema: { type: "string" } },
      { name: "prefix", in: "query", description: "The start of the keys.", schema: { type: "string" } },
    ],
    responses: {
      200: {
        description: "One page.",
        content: { "application/json": { schema: referenceTo("schemas", "KeyPage") } },
      },
      ...problemResponsesOf(),
    },
  }
}

export function eventsOperationOf({ actorClass, names }: Scope): Json {
  const tag = names.ofClass(actorClass.name)
  const text = { type: "string" }
  return {
    operationId: names.newOperation("stream", tag, "events"),
    tags: [tag],
    summary: `${actorClass.name}: stream the events`,
    description:
      "Server-sent events, without an end. The first has the type `started`. Each of the others has its cursor as `id`, and `{ key, event }` as `data`. One of the type `problem` ends the stream.",
    parameters: [
      { name: "key", in: "query", description: "Selects one actor.", schema: KEY_SCHEMA },
      {
        name: "after",
        in: "query",
        description: "An event's `id`, or `oldest`. Default: now.",
        schema: text,
      },
      { name: "Last-Event-ID", in: "header", description: "Overrides `after`.", schema: text },
    ],
    responses: {
      200: {
        description: "The stream.",
        content: { "text/event-stream": { schema: referenceTo("schemas", "ServerSentEvent") } },
      },
      ...problemResponsesOf(410),
    },
  }
}

/** Returns the headers that only commands take, or only queries. */
function kindHeadersOf({ kind }: ApiMethod, { mode }: ApiClass): ReadonlyArray<Json> {
  // A mode that resolves conflicts executes commands concurrently, and so refuses idempotency keys.
  if (kind === "command")
    return "conflicts" in mode.rules ? [] : [referenceTo("parameters", "IdempotencyKey")]
  const schema = { type: "string", enum: mode.reads }
  return [{ name: "Lockstep-Reads", in: "header", description: "The consistency of the query.", schema }]
}

function resultResponsesOf(id: string, { result }: ApiMethod, schemas: Schemas): Record<string, Json> {
  const { body, mayBeEmpty } = resultFormsOf(schemas.embed(id, result))
  const headers = { "Lockstep-Session": referenceTo("headers", "Session") }
  const isModel = body !== undefined && (body["type"] === "object" || "enum" in body)
  const schema = isModel ? schemas.add(`${id} result`, body) : body
  return {
    ...(schema && {
      200: { description: "The result.", headers, content: { "application/json": { schema } } },
    }),
    ...(mayBeEmpty && { 204: { description: "The method returned nothing.", headers } }),
  }
}

/**
 * The body names the arguments, or lists them in order. Replicas of earlier versions of Lockstep describe no
 * parameters.
 */
function requestBodyOf(
  id: string,
  parameters: ReadonlyArray<ApiParameter> | undefined,
  schemas: Schemas,
): Json {
  if (parameters === undefined)
    return { content: { "application/json": { schema: { type: "array", items: {} } } } }
  const required = parameters.filter(({ isOptional }) => !isOptional).map(({ name }) => name)
  const named = schemas.add(`${id} arguments`, {
    type: "object",
    properties: Object.fromEntries(parameters.map(({ name, schema }) => [name, schema])),
    ...(required.length > 0 && { required }),
    additionalProperties: false,
  })
  const ordered = {
    type: "array",
    prefixItems: parameters.map(({ schema }) => schema),
    minItems: parameters.findLastIndex(({ isOptional }) => !isOptional) + 1,
    maxItems: parameters.length,
  }
  return {
    required: required.length > 0,
    content: { "application/json": { schema: { oneOf: [named, ordered] } } },
  }
}

const PLAIN_TYPES: ReadonlySet<Json | undefined> = new Set(["string", "number", "integer", "boolean"])

function queryParameterOf({ name, schema, isOptional }: ApiParameter): Json {
  const common = { name, in: "query", required: !isOptional }
  if (PLAIN_TYPES.has(schema["type"])) return { ...common, schema }
  const text: JsonSchema = { type: "string", description: "JSON, or else plain text." }
  if (isUnconstrained(schema) && !("$ref" in schema)) return { ...common, schema: text }
  return { ...common, content: { "application/json": { schema } } }
}
