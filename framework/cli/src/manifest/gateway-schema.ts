import * as z from "zod"
import { flag, host, name, port, sizeFrom, wholeNumber } from "./values.ts"

const origin = z
  .string()
  .refine(
    (text) => text === "loopback" || (/^[\w+.-]+:\/\/[^/?#*@]+\/?$/.test(text) && URL.canParse(text)),
    "must be a scheme and a host, such as https://shop.example, without a path or a wildcard",
  )

const limits = z
  .strictObject({
    bodyBytes: sizeFrom(1, "must be a size, such as 64KiB").describe("Size of a request's body."),
    depth: wholeNumber(1, 1000).describe("Nesting of arrays and objects in a request."),
    requestsPerSecond: wholeNumber(1, 1_000_000).describe("Requests of each caller to each gateway."),
    streams: wholeNumber(1, 1_000_000).describe("Open event streams of each caller on each gateway."),
  })
  .partial()

/** The manifest's `gateway` section. */
export const GatewaySchema = z
  .strictObject({
    hosts: z.array(host).min(1, "must list at least one host").describe("Machines that each run a gateway."),
    port: port.default(8443).describe("Port that HTTP callers connect to."),
    callers: z
      .array(name)
      .min(1, "must list at least one caller")
      .describe("Callers that may use the gateway. Each gets a token."),
    listen: host
      .optional()
      .describe("Address to listen on. Default: all IPv4 addresses, or loopback if all hosts are loopback."),
    tls: flag
      .optional()
      .describe("Whether to serve HTTPS. Default: true, except on loopback or behind a proxy."),
    behindProxy: flag
      .default(false)
      .describe("Whether a proxy terminates TLS, and callers can reach the gateway only through it."),
    names: z
      .array(host)
      .default([])
      .describe("Further names for the certificate, such as a load balancer's."),
    basePath: z
      .string()
      .regex(/^\/?(?:(?!\.\.?(?:\/|$))[\w.~-]+(?:\/|$))*$/, "must be a path, such as /api")
      .optional()
      .describe("Path under which the routes are served. Default: the root."),
    origins: z.array(origin).optional().describe("Origins whose web pages may call the gateway."),
    webhooks: z
      .record(z.string(), name)
      .optional()
      .describe("Methods that need no token, as Class.method, each with the caller that it is called as."),
    baggage: z
      .array(z.string().regex(/^[\w!#$%&'*+.^`|~-]+$/, "must be the name of a baggage entry"))
      .max(64, "must list at most 64 names")
      .optional()
      .describe("Names of the requests' baggage entries that travel with their calls. Default: none."),
    // An empty value means the defaults, because deleting the last limit leaves one.
    limits: z.preprocess((value) => (value === "" ? {} : value), limits).optional(),
  })
  .describe("Set this to serve the actors over HTTP.")
