import { gunzipSync } from "node:zlib"
import type { HttpRequestOptions } from "lockstep"
import type { GatewayLimits } from "./options.ts"
import { quote, Refusal } from "./problem.ts"

/** Returns a request's body as the text of JSON. */
export async function readBody(request: Request, bytesMax: number): Promise<string> {
  const bytes = await readBytes(request, bytesMax)
  return bytes.length === 0 ? "" : decodeText(bytes, charsetOf(request.headers.get("content-type")))
}

export const FORM_TYPE = "application/x-www-form-urlencoded"

/** Returns a request's body unchanged, after checking that it is of this kind. */
export async function readWholeBody(
  request: Request,
  kind: HttpRequestOptions["body"],
  limits: GatewayLimits,
): Promise<Uint8Array> {
  const type = request.headers.get("content-type")
  const bytes = await readBytes(request, limits.bodyBytesMax)
  if (kind === "form" && type !== null && type.split(";")[0]?.trim().toLowerCase() !== FORM_TYPE)
    throw new Refusal("UnsupportedBody", `The body must be ${FORM_TYPE}, not ${quote(type)}.`)
  const charset = kind === "form" ? charsetOf(type) : undefined
  if (
    charset !== undefined &&
    !/^(?:utf-?8|us-ascii)$/i.test(charset) &&
    /%[89a-f]|[^\p{ASCII}]/iu.test(Buffer.from(bytes).toString())
  )
    throw new Refusal(
      "UnsupportedBody",
      `The form must be in UTF-8, not ${quote(charset)}. Otherwise, the method must take bytes.`,
    )
  if (kind !== "json") return bytes
  checkJsonType(type ?? "")
  let text: string
  try {
    text = UTF_8.decode(bytes)
    JSON.parse(text)
  } catch {
    throw new Refusal("InvalidRequest", "The body is not valid JSON in UTF-8.")
  }
  checkDepth(text, limits.depthMax)
  return bytes
}

/** Returns the decompressed body. Stops reading as soon as the body exceeds `bytesMax`. */
async function readBytes(request: Request, bytesMax: number): Promise<Uint8Array> {
  const { headers } = request
  const length = headers.get("content-length")
  if (Number(length) > bytesMax) throw tooLarge(bytesMax)
  if (request.bodyUsed)
    throw new TypeError(
      "The request's body has been read already. Mount the gateway before any body parser, and use target.args() in authorize.",
    )
  let bytes: Uint8Array
  try {
    // An HTTP server enforces a declared length, and reads such a body much faster without a stream.
    bytes =
      length === null ? await readStream(request, bytesMax) : new Uint8Array(await request.arrayBuffer())
  } catch {
    throw new Refusal("InvalidRequest", "The body ended early, or other middleware has read it.")
  }
  if (bytes.length > bytesMax) throw tooLarge(bytesMax)
  return bytes.length === 0 ? bytes : decompress(bytes, headers.get("content-encoding"), bytesMax)
}

/** Throws if JSON text nests deeper than `depthMax`. */
export function checkDepth(text: string, depthMax: number): void {
  if (text.length <= depthMax) return
  let [depth, isInString] = [0, false]
  for (let i = 0; i < text.length; i++) {
    const character = text[i]
    if (character === '"') isInString = !isInString
    else if (isInString) i += character === "\\" ? 1 : 0
    else if (character === "]" || character === "}") depth--
    else if ((character === "[" || character === "{") && ++depth > depthMax)
      throw new Refusal("InvalidRequest", `The JSON is nested deeper than ${depthMax} levels.`)
  }
}

/** Returns more than `bytesMax` bytes only to show that the body is too large. */
async function readStream({ body }: Request, bytesMax: number): Promise<Uint8Array> {
  const chunks: Array<Uint8Array> = []
  let size = 0
  // Cancelling the stream could close the connection before the response is sent.
  for await (const chunk of body?.values({ preventCancel: true }) ?? []) {
    chunks.push(chunk)
    size += chunk.length
    if (size > bytesMax) break
  }
  return Buffer.concat(chunks)
}

/** JSON, and the types that curl and `fetch` send when none is given. */
const ACCEPTED_TYPE =
  /^(?:application\/(?:[\w.-]+\+)?json|text\/plain|application\/x-www-form-urlencoded|)\s*(?:;|$)/i

function charsetOf(contentType: string | null): string | undefined {
  if (contentType === null || contentType === "application/json") return undefined
  checkJsonType(contentType)
  return /;\s*charset\s*=\s*"?([^";\s]+)/i.exec(contentType)?.[1]
}

function checkJsonType(contentType: string): void {
  if (!ACCEPTED_TYPE.test(contentType))
    throw new Refusal("UnsupportedBody", `The body must be application/json, not ${quote(contentType)}.`)
}

function decompress(bytes: Uint8Array, encoding: string | null, bytesMax: number): Uint8Array {
  if (encoding === null || /^(?:identity|)$/i.test(encoding)) return bytes
  if (!/^(?:x-)?gzip$/i.test(encoding))
    throw new Refusal(
      "UnsupportedBody",
      `The Content-Encoding must be gzip or none, not ${quote(encoding)}.`,
      {
        headers: { "accept-encoding": "gzip" },
      },
    )
  try {
    return gunzipSync(bytes, { maxOutputLength: Math.min(Math.floor(bytesMax), 2 ** 31) })
  } catch (cause) {
    if (cause instanceof RangeError) throw tooLarge(bytesMax)
    throw new Refusal("InvalidRequest", "The Content-Encoding is gzip, but the body is not valid gzip.")
  }
}

const UTF_8 = new TextDecoder("utf-8", { fatal: true })

/** A byte order mark overrides the charset, and is removed. */
function decodeText(bytes: Uint8Array, charset: string | undefined): string {
  const label = BYTE_ORDER_MARKS.get(((bytes[0] ?? 0) << 8) | (bytes[1] ?? 0)) ?? charset
  try {
    return (label === undefined ? UTF_8 : new TextDecoder(label, { fatal: true })).decode(bytes)
  } catch (cause) {
    if (cause instanceof RangeError)
      throw new Refusal("UnsupportedBody", `The charset ${quote(label ?? "")} is unknown. Use UTF-8.`)
    throw new Refusal("InvalidRequest", `The body is not valid ${label ?? "UTF-8"} text.`)
  }
}

const BYTE_ORDER_MARKS: ReadonlyMap<number, string> = new Map([
  [0xef_bb, "UTF-8"],
  [0xff_fe, "UTF-16LE"],
  [0xfe_ff, "UTF-16BE"],
])

function tooLarge(bytesMax: number): Refusal {
  return new Refusal("BodyTooLarge", `The body is larger than ${bytesMax} bytes. Send less in one call.`)
}
