import { once } from "node:events"
import { createServer, type IncomingMessage } from "node:http"
import type { AddressInfo } from "node:net"
import { Failure, errorMessageOf } from "../failure.ts"
import type { GroupOverview } from "../status/observer.ts"
import { PAGE_SCRIPT, PAGE_STYLE } from "./assets.ts"
import { renderStatusPage } from "./document.ts"
import type { ConsoleOptions } from "./options.ts"

const HEADERS = {
  "content-security-policy":
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; base-uri 'none'; frame-ancestors 'none'",
  "cross-origin-resource-policy": "same-origin",
  "x-content-type-options": "nosniff",
  "cache-control": "no-store",
}

/**
 * Allowed `Host` headers. Any other name could be an attacker's domain that resolves to loopback (DNS
 * rebinding). Any port is allowed, for tunnels.
 */
const ALLOWED_HOST = /^(127\.0\.0\.1|localhost|\[::1\])(:\d+)?$/i

/** Returns the current overview of one group, or of each group of a project. */
interface PageSource {
  look(): Promise<GroupOverview | ReadonlyArray<GroupOverview>>
}

/**
 * Serves the status page over HTTP. Listens on loopback only, because the page shows call results and has no
 * authentication. Port 0 picks a free port. The page shows the first group, or the one that `?group=` names.
 */
export async function serveStatusPage(
  observers: PageSource,
  port: number,
): Promise<Disposable & { readonly url: string }> {
  const server = createServer((request, response) => {
    void handleRequest(request, observers)
      .catch((cause: unknown): PageResponse => [503, "text/plain", errorMessageOf(cause)])
      .then(([status, type, body]) =>
        response.writeHead(status, { ...HEADERS, "content-type": `${type}; charset=utf-8` }).end(body),
      )
  })
  await once(server.listen(port, "127.0.0.1"), "listening").catch((cause: unknown) => {
    throw new Failure(
      "failed",
      `cannot serve the status page: ${errorMessageOf(cause)}`,
      "choose another port with --page-port",
    )
  })
  const address = server.address() as AddressInfo // a TCP server
  return {
    url: `http://127.0.0.1:${address.port}/`,
    [Symbol.dispose]: () => server.close().closeAllConnections(),
  }
}

type PageResponse = readonly [status: number, type: string, body: string]

async function handleRequest(
  { headers, method, url = "" }: IncomingMessage,
  observers: PageSource,
): Promise<PageResponse> {
  if (!ALLOWED_HOST.test(headers.host ?? ""))
    return [403, "text/plain", "Open this page through 127.0.0.1 or localhost."]
  if (method !== "GET" && method !== "HEAD") return [405, "text/plain", "Only GET and HEAD are allowed."]
  const [path, query] = url.split("?", 2)
  switch (path) {
    case "/":
    case "/status.json": {
      const all = [await observers.look()].flat()
      const name = new URLSearchParams(query).get("group")
      const shown = all.find(({ group }) => name === null || group === name)
      if (shown === undefined)
        return [404, "text/plain", `No such group. Use one of: ${all.map(({ group }) => group).join(", ")}.`]
      return path === "/"
        ? [200, "text/html", renderStatusPage(shown, all)]
        : [200, "application/json", JSON.stringify(shown)]
    }
    case "/page.js":
      return [200, "text/javascript", PAGE_SCRIPT]
    case "/page.css":
      return [200, "text/css", PAGE_STYLE]
    default:
      return [404, "text/plain", "Not found. Use / or /status.json."]
  }
}

/** Serves the console on loopback. */
export async function serveConsole(
  options: ConsoleOptions,
): Promise<AsyncDisposable & { readonly url: string }> {
  const page = await serveStatusPage(options.observer, options.port)
  return { url: page.url, [Symbol.asyncDispose]: async () => page[Symbol.dispose]() }
}
