import { randomUUID } from "node:crypto"
import { once } from "node:events"
import { readFileSync } from "node:fs"
import { createServer, type IncomingMessage, type ServerResponse } from "node:http"
import type { AddressInfo } from "node:net"
import { connect } from "lockstep"
import { develop } from "lockstep/develop"
import { serveGateway } from "lockstep/gateway"
import { actors } from "./actors.ts"
import { authorizeShopper } from "./authorize.ts"
import { Payment } from "./payment.ts"
import { Stock } from "./stock.ts"

const SHOPPERS = ["ada", "ben"]
const FILES = new Map([
  ["/", ["index.html", "text/html"]],
  ["/shop.css", ["shop.css", "text/css"]],
  ["/shop.js", ["shop.js", "text/javascript"]],
])
/** The shoppers by their session's id. A real shop asks for a password, and stores its sessions. */
const sessions = new Map(SHOPPERS.map((name): [string, string] => [randomUUID(), name]))

// With the URL that `lockstep dev` prints, the program uses those replicas. Otherwise it starts its own.
await using replicas = process.argv[2] === undefined ? await develop(actors) : undefined
const servers = replicas?.servers ?? process.argv[2] ?? ""
await using client = await connect({ servers })
await client.actor(Stock, "teapot").restock(12, 2400)
for (const name of SHOPPERS) await client.actor(Payment, name).topUp(3000)

// The page and the gateway have different ports, so they are different origins.
await using site = createServer(answer)
await once(site.listen(0, "127.0.0.1"), "listening")
const origin = `http://127.0.0.1:${(site.address() as AddressInfo).port}` // a TCP server
await using gateway = await serveGateway({
  connect: { servers },
  port: 0,
  callers: [{ name: "web" }],
  origins: [origin],
  authorize: (request, target) => authorizeShopper(userOf(request.headers.get("cookie") ?? ""), target),
})

process.stdout.write(`The shop is open at ${origin}/ until you press Ctrl-C.\n`)
await Promise.race([once(process, "SIGINT"), once(process, "SIGTERM")])
site.closeAllConnections()

function userOf(cookies = ""): string | undefined {
  return sessions.get(/(?:^|; )shop-session=([\w-]+)/.exec(cookies)?.[1] ?? "")
}

function answer({ method, url = "", headers }: IncomingMessage, response: ServerResponse): void {
  const [file, type] = FILES.get(url) ?? []
  const [session] = [...sessions].find(([, name]) => url === `/sign-in/${name}`) ?? []
  if (file !== undefined) {
    response.setHeader("content-type", `${type}; charset=utf-8`)
    response.end(readFileSync(new URL(`../page/${file}`, import.meta.url)))
  } else if (url === "/session") {
    response.setHeader("content-type", "application/json")
    response.end(JSON.stringify({ user: userOf(headers.cookie), gateway: gateway.url }))
  } else if (method === "POST" && session !== undefined) {
    response.setHeader("set-cookie", `shop-session=${session}; Path=/; HttpOnly; SameSite=Lax`)
    response.writeHead(303, { location: "/" }).end()
  } else response.writeHead(404).end()
}
