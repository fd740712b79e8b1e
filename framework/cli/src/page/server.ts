import { once } from "node:events"
import { createServer, type IncomingMessage } from "node:http"
import type { AddressInfo } from "node:net"
import { Failure, reasonOf } from "../failure.ts"
import type { Observer } from "../status/observer.ts"
import { SCRIPT, STYLE } from "./assets.ts"
import { documentOf } from "./document.ts"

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
const HOST = /^(127\.0\.0\.1|localhost|\[::1\])(:\d+)?$/i

/**
 * Serves the status page over HTTP. Listens on loopback only, because the page shows call results and has no
 * authentication. Port 0 picks a free port.
 */
export async function servePage(
  observer: Pick<Observer, "look">,
  port: number,
): Promise<Disposable & { readonly url: string }> {
  const server = createServer((request, response) => {
    void answer(request, observer)
      .catch((cause: unknown): Answer => [503, "text/plain", reasonOf(cause)])
      .then(([status, type, body]) =>
        response.writeHead(status, { ...HEADERS, "content-type": `${type}; charset=utf-8` }).end(body),
      )
  })
  await once(server.listen(port, "127.0.0.1"), "listening").catch((cause: unknown) => {
    throw new Failure(
      "failed",
      `cannot serve the status page: ${reasonOf(cause)}`,
      "choose another port with --page-port",
    )
  })
  const address = server.address() as AddressInfo // a TCP server
  return {
    url: `http://127.0.0.1:${address.port}/`,
    [Symbol.dispose]: () => server.close().closeAllConnections(),
  }
}

type Answer = readonly [status: number, type: string, body: string]

async function answer(
  { headers, method, url = "" }: IncomingMessage,
  observer: Pick<Observer, "look">,
): Promise<Answer> {
  if (!HOST.test(headers.host ?? ""))
    return [403, "text/plain", "Open this page through 127.0.0.1 or localhost."]
  if (method !== "GET" && method !== "HEAD") return [405, "text/plain", "Only GET and HEAD are allowed."]
  switch (url.replace(/\?.*/, "")) {
    case "/":
      return [200, "text/html", documentOf(await observer.look())]
    case "/status.json":
      return [200, "application/json", JSON.stringify(await observer.look())]
    case "/page.js":
      return [200, "text/javascript", SCRIPT]
    case "/page.css":
      return [200, "text/css", STYLE]
    default:
      return [404, "text/plain", "Not found. Use / or /status.json."]
  }
}
