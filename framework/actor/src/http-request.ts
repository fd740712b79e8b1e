import { isUint8Array } from "node:util/types"
import type { StandardSchemaV1 } from "@standard-schema/spec"

/** Options for `HttpRequest.schema()`. */
export interface HttpRequestOptions {
  /** The bodies that the gateway accepts: JSON in UTF-8, a URL-encoded form, or anything. */
  readonly body: "json" | "form" | "bytes"
  /**
   * The headers that the method receives. Like every argument, they may be stored in the log, so `Authorization`,
   * `Proxy-Authorization` and `Cookie` are refused. Default: none.
   */
  readonly headers?: ReadonlyArray<string>
}

/**
 * The whole body of an HTTP request, with chosen headers. A command or workflow takes it as its only argument,
 * for example to check a webhook's signature. Typed clients and tests construct one.
 *
 * @example
 * ```ts
 * import { Command, HttpRequest } from "lockstep"
 *
 * class Inbox {
 *   @Command({ args: [HttpRequest.schema({ body: "form", headers: ["x-sender"] })] })
 *   receive(request: HttpRequest): string {
 *     return `${request.headers["x-sender"]}: ${request.form().get("text")}`
 *   }
 * }
 *
 * new Inbox().receive(new HttpRequest({ body: "text=hello", headers: { "X-Sender": "ada" } }))
 * ```
 */
export class HttpRequest {
  /** The body's bytes as they were sent, after decompression. */
  readonly body: Uint8Array
  /** The chosen headers that the request had, by lower-case name. */
  readonly headers: Readonly<Record<string, string | undefined>>

  constructor(parts: { readonly body: Uint8Array | string; readonly headers?: HttpRequest["headers"] }) {
    const { body, headers = {} } = parts
    this.body = typeof body === "string" ? new TextEncoder().encode(body) : new Uint8Array(body)
    this.headers = Object.fromEntries(
      Object.entries(headers).map(([name, text]) => [name.toLowerCase(), text]),
    )
  }

  /** Returns the schema for `args`. It removes all other headers. Throws TypeError for invalid options. */
  static schema(
    options: HttpRequestOptions,
  ): StandardSchemaV1<Pick<HttpRequest, "body" | "headers">, HttpRequest> {
    const request = resolveOptions(options)
    const validate = (value: unknown) => requestOf(value, request.headers)
    const schema = { "~standard": { version: 1, vendor: VENDOR, validate }, request } as const
    return schema
  }

  /** Returns the body as UTF-8 text. */
  text(): string {
    return new TextDecoder().decode(this.body)
  }

  /** Parses the body as JSON. An integer of 2⁵³ or more, with up to 4,096 digits, becomes a bigint. Throws SyntaxError. */
  json(): unknown {
    const text = this.text()
    return JSON.parse(text, /\d{16}/.test(text) ? reviveInteger : undefined)
  }

  /** Parses the body as a URL-encoded form. */
  form(): URLSearchParams {
    return new URLSearchParams(this.text())
  }
}

/** Returns the options of a schema that `HttpRequest.schema()` has made, in any copy of the framework. */
export function requestOptionsOf(
  schema: StandardSchemaV1 | undefined,
): Required<HttpRequestOptions> | undefined {
  return schema?.["~standard"].vendor === VENDOR ? Reflect.get(schema, "request") : undefined
}

const VENDOR = "lockstep"
const CREDENTIALS: ReadonlySet<string> = new Set(["authorization", "proxy-authorization", "cookie"])

function resolveOptions({ body, headers = [] }: HttpRequestOptions): Required<HttpRequestOptions> {
  if (!["json", "form", "bytes"].includes(body))
    throw new TypeError(
      `The body of an HttpRequest must be "json", "form" or "bytes"; got ${JSON.stringify(body)}.`,
    )
  for (const name of headers) {
    if (!/^[\w!#$%&'*+.^`|~-]+$/.test(name))
      throw new TypeError(`${JSON.stringify(name)} is not the name of a header.`)
    if (CREDENTIALS.has(name.toLowerCase()))
      throw new TypeError(
        `A method cannot take the header ${name}, because the log would store the credentials. Check it in the gateway's \`authorize\` function.`,
      )
  }
  return { body, headers: [...new Set(headers.map((name) => name.toLowerCase()))] }
}

// Replicas vote on these messages. Change them only with `SEMANTICS_VERSION`.
function requestOf(value: unknown, names: ReadonlyArray<string>): StandardSchemaV1.Result<HttpRequest> {
  const { body, headers }: { body?: unknown; headers?: unknown } = Object(value)
  if (!isUint8Array(body)) return { issues: [{ path: ["body"], message: "expected bytes" }] }
  const chosen: Record<string, string> = {}
  for (const [name, text] of Object.entries<unknown>(Object(headers))) {
    if (text === undefined || !names.includes(name.toLowerCase())) continue
    if (typeof text !== "string")
      return { issues: [{ path: ["headers", name], message: "expected a string" }] }
    chosen[name] = text
  }
  return { value: new HttpRequest({ body, headers: chosen }) }
}

function reviveInteger(
  _key: string,
  value: unknown,
  { source = "" }: { readonly source?: string } = {},
): unknown {
  if (Number.isSafeInteger(value) || !/^-?\d+$/.test(source)) return value
  // Parsing a bigint takes more than linear time.
  if (source.replace("-", "").length > 4096) throw new SyntaxError("An integer has more than 4,096 digits.")
  return BigInt(source)
}
