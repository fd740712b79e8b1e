import type { HonoRequest, MiddlewareHandler } from "hono"

const HEADERS = {
  "content-security-policy":
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
  "cross-origin-resource-policy": "same-origin",
  "cross-origin-opener-policy": "same-origin",
  // Addresses contain keys. With `no-referrer`, browsers would send `Origin: null` with the console's own form.
  "referrer-policy": "same-origin",
  "x-content-type-options": "nosniff",
  "cache-control": "no-store",
}

/**
 * Allowed `Host` headers. Any other name could be an attacker's domain that resolves to loopback (DNS
 * rebinding). Any port is allowed, for tunnels.
 */
const ALLOWED_HOST = /^(127\.0\.0\.1|localhost|\[::1\])(:\d+)?$/i

/** The addresses to which the console's forms post. */
const FORM_PATHS: ReadonlySet<string> = new Set(["/call", "/cancel", "/runs/change", "/sql"])

/** Refuses the requests that a page of another origin makes, and sets the security headers of all responses. */
export const guard: MiddlewareHandler = async (context, next) => {
  for (const [name, value] of Object.entries(HEADERS)) context.header(name, value)
  const refusal = refusalOf(context.req)
  return refusal === undefined ? next() : context.text(refusal, 403)
}

function refusalOf(request: HonoRequest): string | undefined {
  const [host = "", origin, site] = ["host", "origin", "sec-fetch-site"].map((name) => request.header(name))
  if (!ALLOWED_HOST.test(host)) return "Open this page through 127.0.0.1 or localhost."
  // Another port of this machine is "same-site", and is not trusted.
  const isForeign =
    (origin !== undefined && origin !== `http://${host.toLowerCase()}`) ||
    (site !== undefined && site !== "same-origin" && site !== "none")
  if (request.method === "GET" || request.method === "HEAD") {
    const isFollowedLink = request.header("sec-fetch-dest") === "document"
    return isForeign && !isFollowedLink ? "Another origin may not read the console." : undefined
  }
  return isForeign || (origin === undefined && FORM_PATHS.has(request.path))
    ? "Only the console's own form may call an actor. Nothing was called. Programs use the gateway or lockstep call."
    : undefined
}
