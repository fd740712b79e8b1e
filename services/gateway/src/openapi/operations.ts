import type { HttpRequestOptions } from "lockstep"
import type { ApiClass, ApiMethod, ApiParameter, Json, JsonSchema } from "lockstep/dynamic"
import { FORM_TYPE } from "../body.ts"
import { PAGE_KEYS_MAX } from "../keys.ts"
import { isUntyped, queryFormOf } from "../query-form.ts"
import { portableSchemaOf, withDistinctNull, withoutTuples } from "./portable.ts"
import { KEY_SCHEMA, problemResponsesOf, referenceTo } from "./components.ts"
import type { Names } from "./names.ts"
import { PREFER_PARAMETER, type RunOperations } from "./runs.ts"
import { resultFormsOf, type Schemas } from "./schemas.ts"

/** The class whose operations are built, and the names that the document has used. */
interface Scope {
  readonly actorClass: ApiClass
  readonly names: Names
  readonly schemas: Schemas
  /** Undefined unless a caller may start a workflow. */
  readonly runs: RunOperations | undefined
  readonly jsonParameters: JsonParameters
}

/**
 * How a document describes a query parameter whose text is JSON: with OpenAPI's `content`, or as a string for the
 * generators that ignore `content`.
 */
export type JsonParameters = "content" | "string"

/** Returns the operations of a method's path: POST, and GET too for a query. */
export function callOperationsOf(method: ApiMethod, scope: Scope): Json {
  const { actorClass, names, schemas, runs, jsonParameters } = scope
  const tag = names.ofClass(actorClass.name)
  const id = names.newOperation(tag, method.name)
  const parameters = method.parameters.map((one) => ({ ...one, schema: schemas.embed(id, one.schema) }))
  const { workflow, request } = method
  const results = workflow
    ? runs?.startResponsesOf(id, workflow.result)
    : resultResponsesOf(id, method, schemas)
  const shared = [
    referenceTo("parameters", "Key"),
    ...kindHeadersOf(method, actorClass),
    referenceTo("parameters", "Session"),
    referenceTo("parameters", "Traceparent"),
    ...(workflow ? [PREFER_PARAMETER] : []),
  ]
  const allowed = method.allow === undefined ? "" : ` Allowed callers: ${method.allow.join(", ")}.`
  const post = {
    operationId: id,
    tags: [tag],
    summary: `${actorClass.name}: ${method.name}`,
    description: `${workflow ? "Starts a run of a workflow" : `A ${method.kind}`}.${allowed}`,
    parameters: [...shared, ...chosenHeadersOf(method)],
    ...(parameters.length > 0 && {
      requestBody: request ? WHOLE_BODIES[request.body] : requestBodyOf(id, parameters, schemas),
    }),
    responses: { ...results, ...problemResponsesOf(413, 415) },
  }
  if (method.kind === "command") return { post }
  const { requestBody: _, ...common } = post
  const query = method.parameters.map((one, i) =>
    queryParameterOf(one, parameters[i]?.schema ?? {}, jsonParameters),
  )
  return {
    get: {
      ...common,
      parameters: [...shared, ...query],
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
      "Server-sent events, without an end. The first has the type `started`. Each of the others has its cursor as `id`, and `{ key, event }` as `data`, with `traceparent` and `tracestate` if its call had them. A block may have only an `id`. An event of the type `problem` ends the stream. With `Accept: text/event-stream`, a temporary failure is such an event too.",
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

/** Leaves out the headers that the operation has anyway, and those that an HTTP client sets itself. */
function chosenHeadersOf({ request }: ApiMethod): ReadonlyArray<Json> {
  return (request?.headers ?? [])
    .filter(
      (name) =>
        !/^(idempotency-key|lockstep-session|traceparent|prefer|accept|host|content-(type|length|encoding))$/.test(
          name,
        ),
    )
    .map((name) => ({ name, in: "header", schema: { type: "string" } }))
}

const WHOLE_BODIES: Readonly<Record<HttpRequestOptions["body"], Json>> = {
  json: { required: true, content: { "application/json": { schema: {} } } },
  form: { content: { [FORM_TYPE]: { schema: { type: "object" } } } },
  bytes: { content: { "application/octet-stream": { schema: { type: "string", format: "binary" } } } },
}

function resultResponsesOf(id: string, { result }: ApiMethod, schemas: Schemas): Record<string, Json> {
  const { body, mayBeEmpty } = resultFormsOf(schemas.embed(id, withoutTuples(result)))
  const headers = { "Lockstep-Session": referenceTo("headers", "Session") }
  const isModel = body !== undefined && (body["type"] === "object" || "enum" in body)
  const schema = isModel ? schemas.add(`${id} result`, body) : body && withDistinctNull(body)
  return {
    ...(schema && {
      200: { description: "The result.", headers, content: { "application/json": { schema } } },
    }),
    ...(mayBeEmpty && { 204: { description: "The method returned nothing.", headers } }),
  }
}

/** The body names the arguments, or lists them in order. */
function requestBodyOf(id: string, parameters: ReadonlyArray<ApiParameter>, schemas: Schemas): Json {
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

/** `embedded` is the parameter's schema as the document has it. */
function queryParameterOf(parameter: ApiParameter, embedded: JsonSchema, style: JsonParameters): Json {
  const [{ name, isOptional }, { schema, omitted }] = [parameter, queryFormOf(parameter)]
  const notes = [embedded["description"], omitted !== undefined && `Default: \`${JSON.stringify(omitted)}\`.`]
  const description = notes.filter((note) => typeof note === "string").join("\n\n")
  const common = {
    name,
    in: "query",
    required: !isOptional && omitted === undefined,
    ...(description !== "" && { description }),
  }
  if (schema !== undefined) return { ...common, schema: portableSchemaOf(schema) }
  const text = { type: "string", contentMediaType: "application/json", "x-go-type": "string" } // or Go takes it for bytes
  if (isUntyped(parameter))
    return { ...common, schema: { ...text, description: "JSON, or else plain text." } }
  return style === "string"
    ? { ...common, schema: { ...text, description: "JSON.", contentSchema: embedded } }
    : { ...common, content: { "application/json": { schema: embedded } } }
}
