import type { RunState, RunStep } from "lockstep"
import type { Json, JsonSchema } from "lockstep/dynamic"
import { WAIT_SECONDS_MAX } from "../runs.ts"
import { problemResponsesOf, referenceTo } from "./components.ts"
import type { Names } from "./names.ts"
import { withoutTuples } from "./portable.ts"
import { isUnconstrained, resultFormsOf, type Schemas } from "./schemas.ts"

/** The parts of a document that describe runs. A project without workflows has none. */
export class RunOperations {
  readonly tag: { readonly name: string; readonly description: string }
  readonly #schemas: Schemas
  readonly #ids: { readonly status: string; readonly cancel: string }
  readonly #results: Array<JsonSchema> = []
  readonly #parts: Record<"state" | "step", JsonSchema>
  readonly #started: JsonSchema

  constructor(names: Names, schemas: Schemas) {
    this.tag = { name: "Workflow runs", description: "The runs that the workflows have started." }
    this.#schemas = schemas
    this.#ids = { status: names.newOperation("get", "run"), cancel: names.newOperation("cancel", "run") }
    const step = schemas.add("RunStep", stepSchemaOf(schemas.add("StepKind", KINDS)))
    this.#parts = { step, state: schemas.add("RunState", STATES) }
    this.#started = schemas.add("StartedRun", STARTED)
  }

  /** Returns the responses of the operation that starts a workflow, and records the schema of its result. */
  startResponsesOf(operationId: string, result: JsonSchema): Record<string, Json> {
    const schemas = this.#schemas
    const { body } = resultFormsOf(schemas.embed(operationId, withoutTuples(result)))
    const isKnown = body !== undefined && (!isUnconstrained(body) || "$ref" in body)
    const named = isKnown ? schemas.add(`${operationId} result`, body) : {}
    if (body !== undefined) this.#results.push(named)
    const status = statusSchemaOf({ ...this.#parts, result: named })
    const ended = schemas.add(`${operationId} ended run`, {
      ...status,
      required: [...status.required, "endedMs", "statusUrl", "cancelUrl"],
      properties: { ...status.properties, ...STARTED.properties },
    })
    const parameters = { id: "$response.body#/id" }
    return {
      200: {
        description:
          "The run has ended within the time of `Prefer: wait`. It may have failed, so check `state`.",
        headers: { "Lockstep-Session": referenceTo("headers", "Session") },
        content: { "application/json": { schema: ended } },
      },
      202: {
        description: "The run has started. A repeated `Idempotency-Key` gets the same run.",
        headers: {
          Location: { description: "The URL of the run's status.", required: true, schema: URL_SCHEMA },
          "Lockstep-Session": referenceTo("headers", "Session"),
        },
        content: { "application/json": { schema: this.#started } },
        links: {
          status: { operationId: this.#ids.status, parameters },
          cancel: { operationId: this.#ids.cancel, parameters },
        },
      },
    }
  }

  /** Returns the paths of runs. Call it after `startResponsesOf` has seen every workflow. */
  paths(): Record<string, Json> {
    const isKnown = this.#results.length > 0 && this.#results.every((one) => "$ref" in one)
    const result = isKnown ? { anyOf: this.#results } : {}
    const schema = this.#schemas.add("RunStatus", statusSchemaOf({ ...this.#parts, result }))
    const common = {
      tags: [this.tag.name],
      responses: {
        200: { description: "The run's status.", content: { "application/json": { schema } } },
        ...problemResponsesOf(),
      },
    }
    const get = {
      operationId: this.#ids.status,
      summary: "Read a run's status",
      description:
        "A run that has failed is a 200 response too. The caller must be allowed to start the workflow.",
      parameters: [ID_PARAMETER, PREFER_PARAMETER],
      ...common,
    }
    const post = {
      operationId: this.#ids.cancel,
      summary: "Cancel a run",
      description: "Asks the run to stop and to undo its steps, and returns at once. Safe to repeat.",
      parameters: [ID_PARAMETER],
      ...common,
    }
    return { "/runs/{id}": { get }, "/runs/{id}/cancel": { post } }
  }
}

const URL_SCHEMA = { type: "string", format: "uri-reference" }
const [TEXT, INTEGER] = [{ type: "string" }, { type: "integer" }]
const timeOf = (meaning: string): Json => ({
  type: "integer",
  format: "int64",
  description: `${meaning} In milliseconds since the Unix epoch.`,
})

const ID_PARAMETER = {
  name: "id",
  in: "path",
  required: true,
  description: "The id that the start of the run returned.",
  schema: { type: "string", minLength: 1 },
}

export const PREFER_PARAMETER = {
  name: "Prefer",
  in: "header",
  description: `With \`wait=SECONDS\`, the response waits for the end of the run, for up to ${WAIT_SECONDS_MAX} seconds.`,
  schema: TEXT,
}

const STARTED = {
  type: "object",
  required: ["id", "statusUrl", "cancelUrl"],
  properties: { id: TEXT, statusUrl: URL_SCHEMA, cancelUrl: URL_SCHEMA },
}

const KINDS = {
  type: "string",
  enum: ["call", "child", "sleep", "until", "effect"] satisfies Array<RunStep["kind"]>,
}

const STATES = {
  type: "string",
  enum: [
    "running",
    "compensating",
    "suspended",
    "completed",
    "failed",
    "cancelled",
    "terminated",
  ] satisfies Array<RunState>,
}

function stepSchemaOf(kind: JsonSchema): JsonSchema {
  return {
    type: "object",
    required: ["number", "kind", "target", "isUndo", "startedMs"],
    properties: {
      number: INTEGER,
      kind,
      target: { ...TEXT, description: "The actor and method of a call, or the name of an effect." },
      isUndo: { type: "boolean", description: "Whether the step is part of a compensation." },
      startedMs: timeOf("The start of the step."),
      dueMs: timeOf("The end of a sleep, or the timeout of an `until`."),
      attempt: { ...INTEGER, description: "The number of an effect's current attempt." },
      error: { ...TEXT, description: "The error code of an effect's last failed attempt." },
    },
  }
}

function statusSchemaOf({ state, step, result }: Record<"state" | "step" | "result", JsonSchema>) {
  return {
    type: "object",
    required: ["id", "workflow", "version", "state", "startedMs", "stepCount", "waitsFor"],
    properties: {
      id: TEXT,
      workflow: { ...TEXT, description: "The name of the workflow's method." },
      version: { ...INTEGER, description: "The workflow's version when the run began." },
      state,
      startedMs: timeOf("The start of the run."),
      endedMs: timeOf("The end of the run. Absent while it is open."),
      stepCount: { ...INTEGER, description: "The number of steps that have begun." },
      waitsFor: { type: "array", items: step, description: "The open steps, up to 100." },
      result: { ...result, description: "The result of a completed run, unless it returned nothing." },
      error: {
        type: "object",
        description: "The error of a run that has failed, or was cancelled or terminated.",
        required: ["code"],
        properties: { code: TEXT, data: {}, isDefect: { type: "boolean" }, isException: { type: "boolean" } },
      },
      mismatch: { ...TEXT, description: "The reason why the run is suspended." },
    },
  }
}
