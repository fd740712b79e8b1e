import { once } from "node:events"
import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import type { ActorOptions, ConnectOptions } from "lockstep"
import type { Isolation } from "../peers/postgres.ts"
import type { Store } from "./suite.ts"

/** The database behind a web server. */
export type Backend =
  | {
      readonly _tag: "Lockstep"
      readonly module: string
      readonly caller: ConnectOptions
      readonly options: ActorOptions
    }
  | {
      readonly _tag: "Postgres"
      readonly port: number
      readonly connections: number
      readonly isolation: Isolation
    }
  | { readonly _tag: "Restate"; readonly port: number; readonly type: string }
  | { readonly _tag: "Memory"; readonly type: string }

/** Serves the handler that all contenders share. Resolves with its port. */
export async function listen(backend: Backend): Promise<number> {
  const store = await storeOf(backend)
  const server = createServer({ keepAliveTimeout: 0 }, (request, response) => {
    let body = ""
    request.on("data", (chunk: Buffer) => (body += chunk.toString()))
    request.on("end", () => {
      store(JSON.parse(body)).then(
        (result) =>
          response.setHeader("content-type", "application/json").end(JSON.stringify(result ?? null)),
        (cause: unknown) => response.writeHead(500).end(String(cause)),
      )
    })
  })
  await once(server.listen(0, "127.0.0.1"), "listening")
  return (server.address() as AddressInfo).port // a TCP server
}

let retries = 0

/** Returns the number of transactions that were retried since the last call. */
export async function takeRetries(): Promise<number> {
  const taken = retries
  retries = 0
  return taken
}

/** Loads only this backend's driver. */
async function storeOf(backend: Backend): Promise<Store> {
  switch (backend._tag) {
    case "Lockstep": {
      const { connect, actors } = await import(backend.module)
      const client = await connect(backend.caller)
      return ([name, key, ...args]) => client.actor(actors[0], key, backend.options)[name](...args)
    }
    case "Postgres": {
      const { openPool } = await import("../peers/postgres.ts")
      const { sqlStore } = await import("./sql.ts")
      return sqlStore(openPool(backend.port, backend.connections, backend.isolation), () => retries++)
    }
    case "Restate": {
      const { openIngress } = await import("../peers/restate.ts")
      const { call } = openIngress(backend.port)
      return ([name, key, ...args]) => call(`/${backend.type}/${key}/${name}`, args)
    }
    case "Memory": {
      const type = Reflect.get(await import("./classes.ts"), backend.type)
      const objects = new Map()
      const objectOf = (key: string) => objects.get(key) ?? objects.set(key, new type()).get(key)
      const context = { call: (_: unknown, key: string) => objectOf(key) }
      return async ([name, key, ...args]) => objectOf(key)[name](...args, context)
    }
  }
}
