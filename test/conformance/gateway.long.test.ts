import { setTimeout as sleep } from "node:timers/promises"
import { createGateway, type Gateway, serveGateway } from "@lockstep/gateway"
import type { ReplicationMode } from "@lockstep/replication"
import { ActorError, Command, connect, HttpRequest, primaryBackup, Query, Replicated } from "lockstep"
import { type Development, develop } from "lockstep/develop"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { z } from "zod"
import { FOUR_MODES, guaranteesOf } from "./modes.ts"

function counterOf(name: string, mode: ReplicationMode) {
  @Replicated({ name: `http/${name}`, version: 1, mode })
  class Counter {
    value = 0

    @Command()
    add(amount: number): number {
      this.value += amount
      if (this.value > 100) throw new ActorError("TooMuch")
      return this.value
    }

    @Command()
    raise(code: string): void {
      throw code === "CardError"
        ? new ActorError(code, null)
        : Object.assign(new Error("gone"), { name: code })
    }

    @Command()
    report(): string {
      return "x".repeat(70_000)
    }

    @Command({ args: [HttpRequest.schema({ body: "bytes", headers: ["x-unit"] })] })
    measure(request: HttpRequest): string {
      return `${(this.value += request.text().length)} ${request.headers["x-unit"]}`
    }

    @Command({ args: [z.object({ amount: z.int(), atMs: z.number().default(() => Date.now()) })] })
    book(booking: { amount: number; atMs: number }): number {
      return (this.value += booking.amount)
    }

    @Query({ args: [z.number().refine((ms) => ms > Date.now())] })
    future(ms: number): number {
      return ms
    }

    @Query({ args: [z.number().refine(async () => false)] })
    declared(ms: number): number {
      return ms
    }

    @Query({ args: [z.number().refine(() => Promise.resolve(false))] })
    undeclared(ms: number): number {
      return ms
    }

    @Query()
    read(): number {
      return this.value
    }
  }
  return Counter
}

let entered = Promise.withResolvers<void>()
let released = Promise.withResolvers<void>()

@Replicated({ name: "http/Gate", version: 1, mode: primaryBackup({ replication: "synchronous" }) })
class Gate {
  @Command()
  async pass(): Promise<string> {
    entered.resolve()
    await released.promise
    return "passed"
  }
}

let development: Development
let gateways: readonly [Gateway, Gateway]

beforeAll(async () => {
  const actors = [...FOUR_MODES.map(([name, mode]) => counterOf(name, mode)), Gate]
  development = await develop(actors, { partitions: 2, onEvent: () => undefined })
  const options = {
    connect: { servers: development.servers },
    callers: "open",
    onError: () => undefined,
  } as const
  gateways = [createGateway(options), createGateway(options)]
})

afterAll(async () => {
  await Promise.all(gateways.map((gateway) => gateway.close()))
  await development.close()
})

async function send(
  { fetch }: Gateway,
  method: string,
  path: string,
  headers = {},
  body: string | null = null,
) {
  const response = await fetch(new Request(`http://localhost${path}`, { method, headers, body }))
  const session = response.headers.get("lockstep-session") ?? ""
  return { status: response.status, body: JSON.parse(await response.text()), session }
}

describe.each(FOUR_MODES)("the gateway of a %s class", (name, mode) => {
  const actors = `/actors/http/${name}`

  it("shows a write to another gateway that gets the session token", async () => {
    const { body, session } = await send(gateways[0], "POST", `${actors}/a%2Fb/add?amount=5`)
    const read = await send(gateways[1], "GET", `${actors}/a%2Fb/read`, { "lockstep-session": session })
    expect([body, read.body]).toEqual([5, 5])
    expect(session !== "" || name !== "multiMaster").toBe(true)
    await expect.poll(async () => (await send(gateways[1], "GET", actors)).body).toEqual({ keys: ["a/b"] })
  })

  it("executes a repeated command once, or refuses and does not document its key", async () => {
    const [path, headers] = [`${actors}/once/add?amount=5`, { "idempotency-key": "k" }]
    const hasKeys = guaranteesOf(mode)["idempotency keys"] === true
    for (const gateway of gateways)
      expect(await send(gateway, "POST", path, headers)).toMatchObject(
        hasKeys ? { status: 200, body: 5 } : { status: 400, body: { tookEffect: "no" } },
      )
    const { body } = await send(gateways[0], "GET", "/openapi.json")
    expect(JSON.stringify(body.paths[`${actors}/{key}/add`]).includes("IdempotencyKey")).toBe(hasKeys)
  })

  it("runs a check that reads the clock, and refuses a call whose check cannot run", async () => {
    const hasEventual = mode.traits.reads.includes("eventual")
    const laterMs = Date.now() + 3_600_000
    for (const headers of [{}, ...(hasEventual ? [{ "lockstep-reads": "eventual" }] : [])]) {
      const paths = [`future?ms=${laterMs}`, "future?ms=1", "declared?ms=1", "undeclared?ms=1"]
      const answers = paths.map((path) => send(gateways[0], "GET", `${actors}/once/${path}`, headers))
      expect((await Promise.all(answers)).map(({ status }) => status)).toEqual([200, 400, 400, 400])
    }
  })

  it.for(guaranteesOf(mode)["idempotency keys"] === true ? ["typed", "http"] : [])(
    "recognises a typed client's command whose default is the time, if the first is %s",
    async (first) => {
      await using client = await connect({ servers: development.servers })
      const counter = client.actor(counterOf(name, mode), first, { idempotencyKey: "k" })
      const typed = () => counter.book({ amount: 5 } as never) // the schema fills in the time
      const http = async () =>
        (
          await send(
            gateways[0],
            "POST",
            `${actors}/${first}/book`,
            { "idempotency-key": "k" },
            '[{"amount":5}]',
          )
        ).body
      for (const attempt of first === "typed" ? [typed, http, typed] : [http, typed, http])
        expect(await attempt()).toBe(5)
    },
  )

  it("tells an exception from a refusal, whatever their names", async () => {
    const raise = async (code: string) =>
      (await send(gateways[0], "POST", `${actors}/full/raise?code=${code}`)).body
    expect(await raise("NoSuchKey")).toMatchObject({ status: 500, code: "ActorFailed" })
    expect(await raise("CardError")).toMatchObject({ status: 409, code: "CardError" })
  })

  it.for(guaranteesOf(mode)["idempotency keys"] === true ? ["large"] : [])(
    "says that a repetition's result was too large to keep",
    async (key) => {
      const report = () => send(gateways[0], "POST", `${actors}/once/report`, { "idempotency-key": key })
      expect((await report()).status).toBe(200)
      expect((await report()).body).toMatchObject({ status: 409, code: "ResultNotKept", tookEffect: "yes" })
    },
  )

  it("passes a whole request of the stated size, and names the limit for a larger one", async () => {
    const measure = (bytes: number) =>
      send(gateways[0], "POST", `${actors}/large/measure`, { "x-unit": "bytes" }, "x".repeat(bytes))
    expect((await measure(1021 * 1024)).body).toBe(`${1021 * 1024} bytes`)
    expect((await measure(1024 * 1024)).body).toMatchObject({
      tookEffect: "no",
      detail: expect.stringMatching(/the limit is 1045\d{3} bytes/),
    })
  })

  it("says that a refused command changed nothing", async () => {
    const { body } = await send(gateways[0], "POST", `${actors}/full/add?amount=101`)
    expect(body).toMatchObject({ status: 409, code: "TooMuch", tookEffect: "no" })
  })
})

it("answers the calls in progress when it shuts down, and no new ones", async () => {
  const server = await serveGateway({ connect: { servers: development.servers }, callers: "open", port: 0 })
  const pending = fetch(`${server.url}/actors/http/Gate/a/pass`, { method: "POST" })
  await entered.promise
  const closed = server.close()
  await expect(fetch(`${server.url}/readyz`)).rejects.toThrow("fetch failed")
  expect(await Promise.race([closed, sleep(50, "waiting")])).toBe("waiting")
  released.resolve()
  expect(await (await pending).json()).toBe("passed")
  await closed
})

it("says that an unconfirmed command may take effect, and is not ready without replicas", async () => {
  ;[entered, released] = [Promise.withResolvers(), Promise.withResolvers()]
  const hasty = { servers: development.servers, limits: { deadlineMs: 1500 } }
  await using gateway = createGateway({ connect: hasty, callers: "open", onError: () => undefined })
  const statusOf = async (path: string) => (await send(gateway, "GET", path)).status
  await expect.poll(() => statusOf("/readyz")).toBe(200)
  const { body } = await send(gateway, "POST", "/actors/http/Gate/b/pass")
  released.resolve()
  expect(body).toMatchObject({ status: 504, tookEffect: "unknown", retryAfter: 1 })
  expect(JSON.stringify(body)).not.toMatch(/client\.retry|\br\d\b/)

  await Promise.all(development.hosts.map((host) => host[Symbol.asyncDispose]()))
  await expect.poll(() => statusOf("/readyz")).toBe(503)
  expect(await statusOf("/healthz")).toBe(200)
})
