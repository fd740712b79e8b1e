import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import { gunzipSync } from "node:zlib"
import {
  attributesOf,
  readRequest,
  type ReceivedMetric,
  type ReceivedRecord,
  type ReceivedSpan,
  type Signals,
} from "./otlp.ts"

/**
 * An OTLP/HTTP receiver (protobuf and JSON) on a free port. Stores each item with the service instance that
 * sent it. A replica is listed under its name.
 */
export class Receiver implements AsyncDisposable {
  readonly spans: Array<{ readonly instance: string; readonly span: ReceivedSpan }> = []
  /** Metric names, by service instance. */
  readonly metrics = new Map<string, Set<string>>()
  /** Every received metric, including repeats. */
  readonly measured: Array<{ readonly instance: string; readonly metric: ReceivedMetric }> = []
  readonly records: Array<{ readonly instance: string; readonly record: ReceivedRecord }> = []
  /** The content types of requests, and the errors of those that could not be decoded. */
  readonly contentTypes = new Set<string>()
  readonly refused: Array<unknown> = []
  readonly #server = createServer((request, response) => {
    const parts: Array<Buffer> = []
    request.on("data", (part: Buffer) => parts.push(part))
    request.on("end", () => {
      const contentType = request.headers["content-type"] ?? ""
      const isGzip = request.headers["content-encoding"] === "gzip"
      try {
        const sent = Buffer.concat(parts)
        this.#take(request.url ?? "", { contentType, bytes: isGzip ? gunzipSync(sent) : sent })
      } catch (error) {
        this.refused.push(error)
        response.writeHead(400).end()
        return
      }
      // An empty protobuf message has no bytes.
      const isJson = contentType === "application/json"
      response.writeHead(200, { "content-type": contentType }).end(isJson ? "{}" : "")
    })
  })

  static async start(): Promise<Receiver> {
    const receiver = new Receiver()
    await new Promise<void>((resolve) => receiver.#server.listen(0, "127.0.0.1", resolve))
    return receiver
  }

  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}` // a TCP server
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections()
    await new Promise((resolve) => this.#server.close(resolve))
  }

  #take(url: string, request: { readonly contentType: string; readonly bytes: Uint8Array }): void {
    this.contentTypes.add(request.contentType)
    switch (url) {
      case "/v1/traces":
        this.spans.push(...itemsIn("traces", request).map(({ instance, item: span }) => ({ instance, span })))
        return
      case "/v1/metrics":
        for (const { instance, item: metric } of itemsIn("metrics", request)) {
          this.measured.push({ instance, metric })
          this.metrics.set(instance, (this.metrics.get(instance) ?? new Set()).add(metric.name))
        }
        return
      case "/v1/logs":
        this.records.push(
          ...itemsIn("logs", request).map(({ instance, item: record }) => ({ instance, record })),
        )
        return
      default: // not an OTLP path
        throw new Error(`${url} is not an OTLP path`)
    }
  }
}

function itemsIn<Signal extends keyof Signals>(
  signal: Signal,
  request: { readonly contentType: string; readonly bytes: Uint8Array },
): ReadonlyArray<{ readonly instance: string; readonly item: Signals[Signal] }> {
  return readRequest(signal, request).flatMap(({ resource, items }) => {
    const attributes = attributesOf(resource)
    const instance = String(attributes["lockstep.replica"] ?? attributes["service.instance.id"])
    return items.map((item) => ({ instance, item }))
  })
}
