import type { Json } from "lockstep/dynamic"
import { IDEMPOTENCY_KEY_LENGTH_MAX, IDEMPOTENCY_KEY_PATTERN, SESSION_PATTERN } from "../call-headers.ts"
import { KEY_LENGTH_MAX } from "../keys.ts"
import { PROBLEM_TYPE } from "../problem.ts"

export const KEY_SCHEMA = { type: "string", minLength: 1, maxLength: KEY_LENGTH_MAX }

/** The name and meaning of each error response, by status. */
const PROBLEMS = {
  400: ["Invalid", "The request or an argument is invalid."],
  401: ["Unauthorized", "The request has no valid token."],
  403: ["Forbidden", "The caller is not allowed."],
  404: ["NotFound", "There is no such route, class, method or run."],
  408: ["TooSlow", "The request did not arrive in time."],
  409: [
    "Conflict",
    "The actor refused the call, and `code` and `data` are its own. Or the idempotency key belongs to another call, the result of a repeated call was too large to keep, or a cursor or session token is not recognised.",
  ],
  410: ["Gone", "The events after the cursor have been trimmed."],
  413: ["TooLarge", "The body is too large. The problem states the limit."],
  415: ["Unsupported", "The body's type or encoding is not supported."],
  429: ["RateLimited", "The caller has reached a limit. Try again after `Retry-After`."],
  431: ["HeadersTooLarge", "The URL and headers are too large. Send long arguments in the body of a POST."],
  500: ["Failed", "The method or the gateway failed unexpectedly."],
  502: ["Diverged", "The replicas disagree."],
  503: ["Unavailable", "Too few replicas are available, or they are overloaded. See `tookEffect`."],
  504: ["OutcomeUnknown", "The call was not confirmed in time. Repeat it with the same `Idempotency-Key`."],
} as const

type Status = keyof typeof PROBLEMS

/** Returns the error responses that every operation has, and those with these statuses. */
export function problemResponsesOf(...own: ReadonlyArray<Status>): Record<string, Json> {
  const statuses: ReadonlyArray<Status> = [400, 401, 403, 404, 408, 409, 429, 431, 500, 502, 503, 504, ...own]
  return Object.fromEntries(statuses.map((status) => [status, referenceTo("responses", PROBLEMS[status][0])]))
}

export function referenceTo(section: "schemas" | "responses" | "parameters" | "headers", name: string): Json {
  return { $ref: `#/components/${section}/${name}` }
}

const PROBLEM_SCHEMA = {
  type: "object",
  description: "An error, as defined by RFC 9457.",
  required: ["type", "title", "status", "detail", "code", "tookEffect"],
  properties: {
    type: { type: "string", format: "uri" },
    title: { type: "string" },
    status: { type: "integer" },
    detail: { type: "string" },
    code: {
      type: "string",
      description: "The code of the actor's refusal, or else the last part of `type`.",
    },
    tookEffect: referenceTo("schemas", "TookEffect"),
    data: { description: "The data of the actor's refusal." },
    path: { type: "string", description: "The location of an invalid value in the arguments." },
    retryAfter: { type: "integer", description: "The seconds after which another attempt may succeed." },
  },
}

const KEY_PAGE_SCHEMA = {
  type: "object",
  required: ["keys"],
  properties: {
    keys: { type: "array", items: { type: "string" } },
    cursor: { type: "string", description: "Continues the listing. Absent on the last page." },
  },
}

/** OpenAPI 3.1 cannot describe a sequence. By convention, a stream's schema describes one of its events. */
const EVENT_SCHEMA = {
  type: "object",
  properties: {
    event: { type: "string", description: "`started` or `problem`. Absent for the events of actors." },
    id: { type: "string", description: "The cursor." },
    data: { type: "string", contentMediaType: "application/json" },
    retry: { type: "integer" },
  },
}

const PARAMETERS = {
  Key: {
    name: "key",
    in: "path",
    required: true,
    description:
      "The actor's key. URL parsers remove `.` and `..`; write these two keys as `=.` and `=..`, with a literal `=`.",
    schema: KEY_SCHEMA,
  },
  IdempotencyKey: {
    name: "Idempotency-Key",
    in: "header",
    description: "Requests to one actor with the same key execute once, and all get the first result.",
    schema: {
      type: "string",
      minLength: 1,
      maxLength: IDEMPOTENCY_KEY_LENGTH_MAX,
      pattern: IDEMPOTENCY_KEY_PATTERN,
    },
  },
  Session: {
    name: "Lockstep-Session",
    in: "header",
    description: "The header of an earlier response. This call then sees at least what that call saw.",
    schema: { type: "string", pattern: SESSION_PATTERN },
  },
  Traceparent: {
    name: "traceparent",
    in: "header",
    description: "The W3C trace context. An invalid one is ignored.",
    schema: { type: "string" },
  },
}

/** The components that do not depend on the project. */
export const COMMON_COMPONENTS = {
  schemas: {
    Problem: PROBLEM_SCHEMA,
    TookEffect: {
      type: "string",
      enum: ["no", "yes", "unknown"],
      description: "Whether the command changed the actor. With `unknown`, it may still do so.",
    },
    KeyPage: KEY_PAGE_SCHEMA,
    ServerSentEvent: EVENT_SCHEMA,
  },
  parameters: PARAMETERS,
  headers: {
    Session: {
      description: "The token for the next call. Absent if no mode in use needs one.",
      schema: { type: "string" },
    },
    RetryAfter: { description: "The seconds to wait.", schema: { type: "integer" } },
  },
  responses: Object.fromEntries(
    Object.entries(PROBLEMS).map(([status, [name, description]]) => [
      name,
      {
        description,
        ...(["429", "503", "504"].includes(status) && {
          headers: { "Retry-After": referenceTo("headers", "RetryAfter") },
        }),
        content: { [PROBLEM_TYPE]: { schema: referenceTo("schemas", "Problem") } },
      },
    ]),
  ),
}
