import type { DynamicConnectOptions } from "lockstep/dynamic"

/** Options for {@link createGateway}. */
export interface GatewayOptions {
  /** The connection options that all callers share, as for `connectDynamic()`. */
  readonly connect: Omit<DynamicConnectOptions, "callerName">
  /**
   * The callers that the gateway accepts. `"open"` is for development: it asks for no token, serves only
   * requests whose `Host` is a loopback name, and takes the caller's name from the header `Lockstep-Caller`.
   */
  readonly callers: ReadonlyArray<GatewayCaller> | "open"
  /**
   * Decides each request that has no caller's token, such as a browser's. It reads the body only with `target.args()`. If it
   * throws, or takes more than 10 seconds, the status is 500. The request then reaches only a method or events whose
   * `allow` names its caller, or is `"anyone"`. Default: such a request gets 401.
   */
  readonly authorize?: (request: Request, target: GatewayTarget) => Authorization | Promise<Authorization>
  /**
   * The origins whose pages may call the gateway, also with cookies, such as `"https://shop.example"`. The entry
   * `"loopback"` stands for every port of `localhost`, `127.0.0.1` and `[::1]`. Default: none.
   */
  readonly origins?: ReadonlyArray<string>
  /**
   * The methods that anyone may call without a token, each with the caller that it is called as, such as
   * `{ "Billing.receive": "stripe" }`. Each method must take an `HttpRequest`, and check its signature. A gateway
   * with `authorize` allows such methods there instead.
   */
  readonly webhooks?: Readonly<Record<string, string>>
  /** The path under which the handler is mounted, such as `"/api"`. Default: the root. */
  readonly basePath?: string
  /** Overrides for the default limits. */
  readonly limits?: Partial<GatewayLimits>
  /** Receives the cause of each response with a status of 500 or more. Default: a line on stderr. */
  readonly onError?: (error: unknown, request: FailedRequest) => void
}

/**
 * The subject of a request, with its names decoded. The gateway serves exactly this target. Its class, method or
 * run need not exist. Each has a `kind`; docs/reference/http.md lists the fields.
 */
export type GatewayTarget = CallTarget | KeysTarget | EventsTarget | RunTarget | DocumentTarget

interface CallTarget {
  readonly kind: "call"
  readonly class: string
  readonly key: string
  readonly method: string
  /** Returns the arguments in order, before any schema has transformed them. */
  readonly args: () => Promise<ReadonlyArray<unknown>>
}

interface KeysTarget {
  readonly kind: "keys"
  readonly class: string
  readonly key?: undefined
  readonly prefix: string
}

interface EventsTarget {
  readonly kind: "events"
  readonly class: string
  /** Undefined for the events of all actors. */
  readonly key: string | undefined
}

interface RunTarget {
  readonly kind: "run"
  readonly class: string
  readonly key: string
  readonly id: string
  readonly action: "status" | "cancel"
}

interface DocumentTarget {
  readonly kind: "openapi"
  readonly class?: undefined
  readonly key?: undefined
}

export type TargetOf<Kind> = Extract<GatewayTarget, { readonly kind: Kind }>

/**
 * The answer of `authorize`. `caller` is one of the gateway's callers. A `user` has limits and idempotency keys of
 * its own, and a command without one cannot have an `Idempotency-Key`. `refuse` is the response's status, and `detail` its explanation.
 */
export type Authorization =
  | { readonly caller: string; readonly user?: string | undefined; readonly refuse?: undefined }
  | { readonly refuse: 401 | 403; readonly detail?: string | undefined }

/** A caller that may use the gateway. Each caller has its own connection. */
export interface GatewayCaller {
  /** The caller's name, as in `allow` lists. A group that requires signed messages takes it from the key. */
  readonly name: string
  /**
   * The results of {@link hashToken} for the caller's bearer tokens. Give two while a token is rotated. A caller for
   * `authorize` or `webhooks` needs none.
   */
  readonly tokenHashes?: ReadonlyArray<string>
  /** The caller's own login, such as `{ keyFile }`. Overrides the gateway's `connect` options. */
  readonly connect?: Partial<Omit<DynamicConnectOptions, "callerName">>
  /** Overrides `limits.requestsPerSecond` for this caller. */
  readonly requestsPerSecond?: number
}

/** The limits of one gateway. Each must be at least 1. */
export interface GatewayLimits {
  /** The size of a request's body, before and after decompression. Default: 1,048,576. */
  readonly bodyBytesMax: number
  /** The nesting of arrays and objects in a request. Default: 32. */
  readonly depthMax: number
  /** The requests of each caller per second, and the size of a burst. Default: 1,000, or no limit if open. */
  readonly requestsPerSecond: number
  /** The open event streams and waits for runs of each caller. Default: 100, or 10,000 with `authorize`. */
  readonly streamsMax: number
  /** The interval between the heartbeats of an event stream. Default: 15,000. */
  readonly heartbeatMs: number
  /** The requests of each `user` of `authorize` per second, and the size of a burst. Default: 100. */
  readonly userRequestsPerSecond: number
  /** The open event streams and waits for runs of each `user` of `authorize`. Default: 20. */
  readonly userStreamsMax: number
  /** The duration of an event stream that `authorize` has allowed. An `EventSource` then reconnects. Default: 300,000. */
  readonly reauthorizeMs: number
}

/** The request that `onError` reports. Holds no key, argument or token. */
export interface FailedRequest {
  /** The HTTP status of the response. */
  readonly status: number
  /** The caller's name, if it is known. */
  readonly caller: string | undefined
  /** The class and method, such as `"Cart.add"`, if they are known. */
  readonly target: string | undefined
}

/** Options for {@link serveGateway}. */
export interface ServeOptions extends GatewayOptions {
  /** The address to listen on. Default: `"127.0.0.1"`. Off loopback, `tls` or `behindProxy` is required. */
  readonly host?: string
  /** The port to listen on; 0 chooses a free one. Default: 8080. */
  readonly port?: number
  /** The paths of the server's certificate chain and private key, in PEM format. */
  readonly tls?: { readonly certFile: string; readonly keyFile: string }
  /** Declares that a proxy terminates TLS, and that callers can reach the gateway only through it. */
  readonly behindProxy?: boolean
}

/** The HTTP API of a project, as a fetch handler. */
export interface Gateway extends AsyncDisposable {
  /** Answers one request. Never rejects, and needs no `this`. */
  readonly fetch: (request: Request) => Promise<Response>
  /** Refuses new requests, ends the event streams and the waits for runs, waits for the calls in progress, and disconnects. */
  close(): Promise<void>
}

/** A gateway that listens on a port. */
export interface GatewayServer extends AsyncDisposable {
  /** The base URL without a trailing slash, such as `"http://127.0.0.1:8080"`. */
  readonly url: string
  /** The port that the server listens on. */
  readonly port: number
  /** Stops listening, answers the calls in progress, and disconnects. */
  close(): Promise<void>
}

const OPTIONS = "connect callers authorize origins webhooks basePath limits onError host port tls behindProxy"

/** Warns of options that have no effect, such as a misspelt one. */
export function warnOfUnknownOptions(options: GatewayOptions): void {
  warnOfUnknownNames(options, OPTIONS)
  if (Array.isArray(options.callers))
    for (const caller of options.callers)
      warnOfUnknownNames(caller, "name tokenHashes connect requestsPerSecond")
}

function warnOfUnknownNames(given: object, names: string): void {
  const known = names.split(" ")
  for (const name of Object.keys(given).filter((one) => !known.includes(one)))
    process.emitWarning(
      `The gateway ignores the option ${name}. Choose from: ${known.join(", ")}.`,
      "LockstepWarning",
    )
}
