import { hash } from "node:crypto"
import { isDeepStrictEqual } from "node:util"
import { type Api, type ApiClass, type ApiMethod, type Json, stringifyJson } from "lockstep/dynamic"
import { uncheckedParameterOf } from "../arguments.ts"
import { quote, Refusal } from "../problem.ts"
import { COMMON_COMPONENTS } from "./components.ts"
import { Names } from "./names.ts"
import { callOperationsOf, eventsOperationOf, type JsonParameters, keysOperationOf } from "./operations.ts"
import { RunOperations } from "./runs.ts"
import { Schemas } from "./schemas.ts"

export interface DocumentOptions {
  readonly basePath: string
  readonly isOpen: boolean
  /** Whether the reader has no token, and so cannot list keys. */
  readonly isPublic?: boolean
  readonly jsonParameters?: JsonParameters
}

/** Reads `?json-parameters=` from the URL of a request for the document. */
export function jsonParametersOf(url: string): JsonParameters {
  const style = new URL(url).searchParams.get("json-parameters") ?? "content"
  if (style === "content" || style === "string") return style
  throw new Refusal("InvalidRequest", `json-parameters must be "content" or "string"; got ${quote(style)}.`)
}

/** Keeps the last OpenAPI document of each description. */
export class DocumentCache {
  readonly #last = new WeakMap<Api, { readonly options: DocumentOptions; readonly text: string }>()

  textOf(api: Api, options: DocumentOptions): string {
    const last = this.#last.get(api)
    if (last !== undefined && isDeepStrictEqual(last.options, options)) return last.text
    const text = stringifyJson(documentOf(api, options), 2)
    this.#last.set(api, { options, text })
    return text
  }
}

/** Returns the OpenAPI 3.1 document of a project. */
export function documentOf(
  api: Api,
  { basePath, isOpen, isPublic, jsonParameters = "content" }: DocumentOptions,
): Json {
  const schemas = new Schemas(COMMON_COMPONENTS.schemas)
  const names = new Names(api.classes.map(({ name }) => name))
  const hasRuns = api.classes.some(({ methods }) => methods.some((one) => one.workflow && isForCallers(one)))
  const runs = hasRuns ? new RunOperations(names, schemas) : undefined
  const paths: Record<string, Json> = {}
  for (const actorClass of api.classes) {
    const scope = { actorClass, names, schemas, runs, jsonParameters }
    const path = pathOfClass(actorClass.name, api)
    for (const method of actorClass.methods.filter(isForCallers))
      paths[`/actors/${path}/{key}/${encodeURIComponent(method.name)}`] = callOperationsOf(method, scope)
    if (isPublic !== true) paths[`/actors/${path}`] = { get: keysOperationOf(scope) }
    if (actorClass.messaging) paths[`/events/${path}`] = { get: eventsOperationOf(scope) }
  }
  Object.assign(paths, runs?.paths())
  const tags = api.classes.map((one) => ({ name: names.ofClass(one.name), description: describeClass(one) }))
  const bearer = { securitySchemes: { token: { type: "http", scheme: "bearer" } } }
  const components = { ...COMMON_COMPONENTS, schemas: schemas.all, ...(!isOpen && bearer) }
  return {
    openapi: "3.1.0",
    info: {
      title: "Lockstep actors",
      version: `0.0.0+${hash("sha256", JSON.stringify([paths, schemas.all])).slice(0, 12)}`,
      description: describe(api, isOpen),
    },
    servers: [{ url: basePath === "" ? "/" : basePath }],
    security: isOpen ? [] : [{ token: [] }],
    tags: runs === undefined ? tags : [...tags, runs.tag],
    paths,
    components,
  }
}

/** A name in `allow` with a colon stands for an actor class. No HTTP caller can have such a name. */
function isForCallers(method: ApiMethod): boolean {
  const { allow } = method
  if (uncheckedParameterOf(method) !== undefined) return false
  return allow === undefined || allow.some((name) => !name.includes(":"))
}

/** Keeps the slashes of a name, unless a URL parser would change it, or it could be read as another class's path. */
function pathOfClass(name: string, { classes }: Api): string {
  const isAmbiguous =
    /\/\.{0,2}(?:\/|$)/.test(name) || classes.some((other) => name.startsWith(`${other.name}/`))
  return isAmbiguous ? encodeURIComponent(name) : name
}

function describe({ groups, classes }: Api, isOpen: boolean): string {
  const missing = groups.filter(({ problem }) => problem !== undefined).map(({ name }) => name)
  return [
    "Each actor has a class and a key, and is created on first use.",
    'A value that JSON lacks is an object with one key, such as `{"$bigint":"5"}`: `$bigint`, `$date`, `$map`, `$set`, `$bytes`, `$number` or `$undefined`.',
    ...(classes.some(({ values }) => values)
      ? ['An instance of a value class has its name and its data, such as `{"$value":["Decimal","1.5"]}`.']
      : []),
    "An integer that a 64-bit float cannot hold exactly is refused, even where any value is allowed. Send it as a `$bigint` or a string.",
    "Every error is a problem (RFC 9457). Its `tookEffect` says whether the command changed the actor.",
    ...(isOpen ? ["This gateway asks for no token. The header `Lockstep-Caller` names the caller."] : []),
    ...(missing.length > 0 ? [`**Incomplete:** these groups are unavailable: ${missing.join(", ")}.`] : []),
  ].join("\n\n")
}

function describeClass({ name, version, mode, group }: ApiClass): string {
  return `The class ${name}, version ${version}, in group ${group} (${mode.kind}).`
}
