import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import type { Host } from "lockstep"
import { describe } from "vitest"
import { serveHealth } from "../src/health.ts"

/** Returns a fake host with only the members that the health server reads. */
function hosting(state: { readonly live: boolean; readonly caughtUp: boolean }, isFull = false): Host {
  const report = () => ({ replica: "r0", ...state, partitions: [{ log: { isFull } }] })
  return { status: [state], logs: [{ isFull }], report, ...state } as unknown as Host
}

const get = (url: string) =>
  Effect.promise(async () => {
    const response = await fetch(url)
    return { status: response.status, body: await response.json() }
  })

const free = { host: "127.0.0.1", port: 0 }

describe("the health server", () => {
  it.live.each([
    [
      { live: true, caughtUp: true },
      { "/live": 200, "/ready": 200, "/status": 200 },
    ],
    [
      { live: true, caughtUp: false },
      { "/live": 200, "/ready": 503, "/status": 200 },
    ],
    [
      { live: false, caughtUp: true },
      { "/live": 503, "/ready": 503, "/status": 503 },
    ],
  ] as const)("returns the right status codes for a replica that is %j", ([state, expected]) =>
    Effect.gen(function* () {
      const url = yield* serveHealth(hosting(state), free)
      const paths = Object.keys(expected)
      const answers = yield* Effect.forEach(paths, (path) => get(`${url}${path}`))
      expect(Object.fromEntries(paths.map((path, i) => [path, answers[i]?.status]))).toEqual(expected)
      expect(answers[2]?.body).toEqual(hosting(state).report())
    }),
  )

  it.live("reports not ready if the log is full", () =>
    Effect.gen(function* () {
      const url = yield* serveHealth(hosting({ live: true, caughtUp: true }, true), free)
      expect((yield* get(`${url}/live`)).status).toBe(200)
      expect(yield* get(`${url}/ready`)).toMatchObject({
        status: 503,
        body: { partitions: [{ log: { isFull: true } }] },
      })
    }),
  )

  it.live("returns 404 for other paths, and lists the valid ones", () =>
    Effect.gen(function* () {
      const url = yield* serveHealth(hosting({ live: true, caughtUp: true }), free)
      const answer = yield* get(`${url}/metrics`)
      expect(answer).toEqual({ status: 404, body: { error: "Unknown path. Use /live, /ready or /status." } })
    }),
  )

  it.live("brackets an IPv6 address in its URL", () =>
    Effect.gen(function* () {
      const url = yield* serveHealth(hosting({ live: true, caughtUp: true }), { host: "::1", port: 0 })
      expect(url).toMatch(/^http:\/\/\[::1\]:\d+$/)
      expect(yield* get(`${url}/live`)).toMatchObject({ status: 200 })
    }),
  )

  it.live("stops when its scope closes", () =>
    Effect.gen(function* () {
      const url = yield* Effect.scoped(serveHealth(hosting({ live: true, caughtUp: true }), free))
      const error = yield* Effect.flip(Effect.tryPromise(() => fetch(url)))
      expect(error).toBeDefined()
    }),
  )

  it.live("names the port that it cannot listen on", () =>
    Effect.gen(function* () {
      const other = yield* Effect.acquireRelease(
        Effect.promise(async () => {
          const server = createServer()
          await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve))
          return server
        }),
        (server) => Effect.sync(() => server.close()),
      )
      const { port } = other.address() as AddressInfo
      const error = yield* Effect.flip(
        serveHealth(hosting({ live: true, caughtUp: true }), { host: "127.0.0.1", port }),
      )
      expect(error.message).toMatch(
        new RegExp(`The health server cannot listen on 127\\.0\\.0\\.1, port ${port}: .*EADDRINUSE`),
      )
    }),
  )
})
