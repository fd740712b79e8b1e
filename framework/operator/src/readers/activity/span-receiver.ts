import { once } from "node:events"
import { createServer, type IncomingMessage } from "node:http"
import type { AddressInfo } from "node:net"
import { gunzipSync } from "node:zlib"
import { decodeOtlpSpans, fieldsOf, type ReceivedSpan } from "./otlp.ts"

/** An OTLP/HTTP endpoint for traces on the loopback interface. */
export interface SpanReceiver extends AsyncDisposable {
  /** The value for `OTEL_EXPORTER_OTLP_TRACES_ENDPOINT`. */
  readonly url: string
}

const PATH = "/v1/traces"
const BODY_BYTES_MAX = 16 * 1024 * 1024

/** `dropped` is the number of spans that the exporter has left out since its previous request. */
type OnSpans = (spans: ReadonlyArray<ReceivedSpan>, dropped: number) => void

/** Port 0 picks a free one. */
export async function receiveSpans(port: number, onSpans: OnSpans): Promise<SpanReceiver> {
  const server = createServer((request, response) => {
    void handle(request, onSpans).then(([status, message]) =>
      response.writeHead(status, { "content-type": "application/json" }).end(JSON.stringify({ message })),
    )
  })
  await once(server.listen(port, "127.0.0.1"), "listening")
  const address = server.address() as AddressInfo // a TCP server
  return {
    url: `http://127.0.0.1:${address.port}${PATH}`,
    async [Symbol.asyncDispose]() {
      const closed = once(server.close(), "close")
      server.closeAllConnections()
      await closed
    },
  }
}

async function handle(
  request: IncomingMessage,
  onSpans: OnSpans,
): Promise<readonly [status: number, message?: string]> {
  const { method, url, headers } = request
  if (headers.origin !== undefined) return [403, "lockstep dev accepts no spans from web pages."]
  if (method !== "POST" || url !== PATH) return [404, `lockstep dev accepts only traces, at POST ${PATH}.`]
  if (headers["content-type"]?.startsWith("application/json") !== true)
    return [415, "lockstep dev accepts only JSON. Set OTEL_EXPORTER_OTLP_TRACES_PROTOCOL=http/json."]
  try {
    const body = await readBody(request)
    if (body === undefined) return [413, `The body is over ${BODY_BYTES_MAX} bytes. Export smaller batches.`]
    const isZipped = headers["content-encoding"] === "gzip"
    const parsed: unknown = JSON.parse(
      (isZipped ? gunzipSync(body, { maxOutputLength: BODY_BYTES_MAX }) : body).toString(),
    )
    const dropped = fieldsOf(parsed)["droppedSpans"]
    onSpans(decodeOtlpSpans(parsed), typeof dropped === "number" ? dropped : 0)
    return [200]
  } catch (cause) {
    return [400, `The body is not OTLP's JSON: ${String(cause)}`]
  }
}

/** Returns undefined if the body is too large. */
async function readBody(request: AsyncIterable<Buffer>): Promise<Buffer | undefined> {
  const chunks: Array<Buffer> = []
  let bytes = 0
  for await (const chunk of request) {
    bytes += chunk.length
    if (bytes <= BODY_BYTES_MAX) chunks.push(chunk)
  }
  return bytes > BODY_BYTES_MAX ? undefined : Buffer.concat(chunks)
}
