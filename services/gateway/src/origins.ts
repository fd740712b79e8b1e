import type { GatewayOptions } from "./options.ts"
import { quote, Refusal } from "./problem.ts"

const EXPOSED_HEADERS = "Location, Lockstep-Session, Retry-After"

/** Decides which web pages may call the gateway, and tells their browsers with CORS headers. */
export class Origins {
  readonly #listed: ReadonlySet<string>
  readonly #isOpen: boolean
  /** A browser never adds a bearer token by itself. It does add cookies, which a proxy may turn into a token. */
  readonly #isGuarded: boolean

  /** Throws TypeError if `origins` is invalid. */
  constructor({ origins = [], callers, authorize }: GatewayOptions) {
    if (!Array.isArray(origins))
      throw new TypeError('origins must be an array, such as ["https://shop.example"].')
    this.#listed = new Set(origins.map(normalizeOrigin))
    this.#isOpen = callers === "open"
    this.#isGuarded = this.#isOpen || authorize !== undefined || origins.length > 0
  }

  /**
   * Throws if a page that is not allowed may have sent the request. DNS rebinding shows in the host. A form or a
   * script shows in `Origin`, and an image or a frame in `Sec-Fetch-Site`. Programs such as curl send neither header.
   */
  check({ url, headers }: Request, path: string): void {
    if (!this.#isGuarded) return
    const host = headers.get("host") ?? new URL(url).host
    if (this.#isOpen && !isLoopback(host.replace(/:\d*$/, "")))
      throw new Refusal(
        "ForeignOrigin",
        `This gateway asks for no token, so it serves only localhost, 127.0.0.1 and [::1]; the Host is ${quote(host)}.`,
      )
    const [origin, site] = [headers.get("origin"), headers.get("sec-fetch-site")]
    // A proxy may change the host, so the browser's own judgement comes first.
    if (site === "same-origin" || this.#allows(origin)) return
    // A link may open the description or a run's status: its page cannot read the response.
    const isLink = headers.get("sec-fetch-dest") === "document" && !/^\/(?:actors|events)\//.test(path)
    const isOwnSite = site === null || site === "none"
    if (origin === null ? isOwnSite || isLink : isOwnSite && origin.endsWith(`://${host}`)) return
    const flag = this.#isOpen ? " `lockstep dev --cors` allows pages at localhost, 127.0.0.1 and [::1]." : ""
    throw new Refusal(
      "ForeignOrigin",
      `A page of ${origin === null ? "another origin" : quote(origin)} may not call this gateway, because \`origins\` does not list it.${flag}`,
    )
  }

  /** Answers the preflight requests of allowed pages, and lets those pages read every response. */
  withCors(fetch: (request: Request) => Promise<Response>): (request: Request) => Promise<Response> {
    if (this.#listed.size === 0) return fetch
    return async (request) => {
      const origin = request.headers.get("origin") ?? ""
      if (!this.#allows(origin)) return fetch(request) // no response is cached, so this one needs no `Vary`
      const isPreflight = request.method === "OPTIONS" && request.headers.has("access-control-request-method")
      const response = isPreflight ? preflightResponse(request) : await fetch(request)
      const { headers } = response
      headers.set("access-control-allow-origin", origin)
      headers.set("access-control-allow-credentials", "true")
      headers.set("access-control-expose-headers", EXPOSED_HEADERS)
      headers.set("vary", "Origin")
      return response
    }
  }

  #allows(origin: string | null): boolean {
    const [, host] = /^[\w+.-]+:\/\/(.+?)(?::\d+)?$/.exec(origin ?? "") ?? []
    if (origin === null || host === undefined) return false
    return this.#listed.has(origin) || (this.#listed.has("loopback") && isLoopback(host))
  }
}

/** Whether a host name or address always stands for this machine. An IPv6 address may be in brackets. */
export function isLoopback(host: string): boolean {
  return /^(?:localhost|127(?:\.\d{1,3}){3}|::1|\[::1\])$/i.test(host)
}

/** Returns an origin as a browser spells it. */
function normalizeOrigin(given: string): string {
  if (given === "loopback") return given
  const url = /^[\w+.-]+:\/\/[^/?#*@]+\/?$/.test(given) && URL.canParse(given) ? new URL(given) : undefined
  if (url !== undefined) return `${url.protocol}//${url.host}`
  throw new TypeError(
    `Each of origins must be "loopback", or a scheme and a host such as "https://shop.example", without a path or a wildcard; got ${JSON.stringify(given)}.`,
  )
}

function preflightResponse({ headers }: Request): Response {
  return new Response(null, {
    status: 204,
    headers: {
      "access-control-allow-methods": "GET, HEAD, POST",
      "access-control-allow-headers": headers.get("access-control-request-headers") ?? "",
      "access-control-max-age": "7200",
    },
  })
}
