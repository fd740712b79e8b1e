import { hash } from "node:crypto"
import { readFile } from "node:fs/promises"
import type { Socket } from "node:net"

type Routes = (request: Request) => Response | Promise<Response>

/**
 * Serves the routes only under `/secret/`, because every user of the machine can reach a loopback port. A cookie
 * would not do: a browser sends it to all ports, and so to the servers of those users.
 */
export async function answerUnderSecret(
  routes: Routes,
  { request, socket, secret }: { readonly request: Request; readonly socket: Ports; readonly secret: string },
): Promise<Response> {
  const url = new URL(request.url)
  // The user's own programs may read the overview without the secret.
  if (url.pathname === "/status.json" && (await isOwnUser(socket))) return routes(request)
  const [, given = "", ...rest] = url.pathname.split("/")
  if (hash("sha256", given) !== hash("sha256", secret))
    return new Response("Open the whole address that lockstep has printed. It contains a secret.\n", {
      status: 403,
    })
  url.pathname = `/${rest.join("/")}`
  const { method, headers, body, signal } = request
  return withPrefix(
    await routes(new Request(url, { method, headers, body, signal, duplex: "half" })),
    `/${secret}`,
  )
}

/** Users' text cannot match an attribute, because its quotes are escaped. */
async function withPrefix(response: Response, prefix: string): Promise<Response> {
  const { status, headers } = response
  const location = headers.get("location")
  if (location !== null) headers.set("location", prefix + location)
  if (headers.get("content-type")?.startsWith("text/html") !== true) return response
  const page = (await response.text()).replaceAll(/(\s(?:href|src|action|formaction)=")\//g, `$1${prefix}/`)
  return new Response(page, { status, headers })
}

type Ports = Pick<Socket, "remoteAddress" | "remotePort" | "localPort">

/** Whether the other end of a connection belongs to this process's user. Only Linux tells. */
async function isOwnUser({ remoteAddress, remotePort = 0, localPort = 0 }: Ports): Promise<boolean> {
  const tables = await Promise.all(
    ["tcp", "tcp6"].map((name) => readFile(`/proc/net/${name}`, "utf8").catch(() => "")),
  )
  const ends = [remotePort, localPort].map(
    (port) => `(?:0{16}FFFF0000)?0100007F:${port.toString(16).padStart(4, "0")}`,
  )
  // The columns: both ends, the state "established", three counters, and the user.
  const row = new RegExp(` ${ends.join(" ")} 01(?: +\\S+){3} +${process.getuid?.()} `, "i")
  return remoteAddress === "127.0.0.1" && row.test(tables.join(""))
}
