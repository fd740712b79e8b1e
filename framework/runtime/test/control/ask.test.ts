import { openConnection, startServer } from "@lockstep/nats"
import { afterAll, describe, expect, it, onTestFinished } from "vitest"
import { ask, Inquiry } from "../../src/control/ask.ts"
import type { GroupPlace, Question, Route } from "../../src/control/questions.ts"
import { serve } from "../../src/control/serve.ts"

const server = await startServer()
const connection = await openConnection({ servers: server.url, name: "test" })
const place = { connection, group: "shop" }
afterAll(async () => {
  await connection.close()
  await server[Symbol.asyncDispose]()
})

/** A timeout that a passing test never reaches. */
const timeoutMs = 3_600_000

const ECHO: Question<GroupPlace, string, string> = {
  audience: "each",
  requestSubject: ({ group }, { replica, asker }) => `echo.${group}.${replica}.${asker}`,
  answerSubject: ({ group }, { replica, asker }) => `echoed.${group}.${asker}.${replica}`,
  encodeRequest: (request, { id }) => Buffer.from(JSON.stringify({ id, request })),
  decodeRequest: (bytes) => JSON.parse(Buffer.from(bytes).toString()),
  encodeAnswer: (answer, id) => Buffer.from(JSON.stringify({ [id]: answer })),
  decodeAnswer: (bytes, id) => JSON.parse(Buffer.from(bytes).toString())[id],
  failureOf: String,
  requestBytesMax: 32 * 1024 * 1024,
  answerBytesMax: 32 * 1024 * 1024,
  requestsPerSecond: Infinity,
  resendMs: 10,
  isDroppable: false,
}
const ECHO_ALL: typeof ECHO = { ...ECHO, audience: "all", requestSubject: ({ group }) => `echo.${group}` }

type Handler = (request: string, route: Route) => string | undefined | Promise<string>

function start(replica: string, handle: Handler, question = ECHO): void {
  onTestFinished(serve(question, { ...place, replica }, handle))
}

describe("ask", () => {
  it("repeats the request, with one id, only to the replicas that have not answered", async () => {
    const ids: Record<"r0" | "r1", Array<string>> = { r0: [], r1: [] }
    start("r0", (_, { id }) => (ids.r0.push(id) < 3 ? undefined : "late"))
    start("r1", (request, { id }) => `${request} ${ids.r1.push(id)}`)
    using inquiry = new Inquiry(ECHO, place, { replicas: ["r0", "r1"] })
    inquiry.send("hello", ["r1"])
    await expect.poll(() => inquiry.answers.size).toBe(1)
    await inquiry.repeat("hello", () => inquiry.answers.has("r0"), timeoutMs)
    expect(Object.fromEntries(inquiry.answers)).toEqual({ r0: "late", r1: "hello 1" })
    expect(new Set([...ids.r0, ...ids.r1])).toEqual(new Set([inquiry.id]))
  })

  it("returns the answers of the named replicas, in their order", async () => {
    for (const replica of ["stranger", "r1", "r0"]) start(replica, () => replica, ECHO_ALL)
    const answers = await ask(ECHO_ALL, place, "", { replicas: ["r0", "r1"], timeoutMs })
    expect([...answers.keys()]).toEqual(["r0", "r1"])
  })

  it("drops malformed and invalid answers, and those to another request", async () => {
    start("r0", () => "", { ...ECHO_ALL, encodeAnswer: () => Buffer.from("{") })
    start("r1", () => "7", { ...ECHO_ALL, encodeAnswer: (answer) => ECHO.encodeAnswer(answer, "other") })
    start("r2", () => "no number", ECHO_ALL)
    start("r3", () => "7", ECHO_ALL)
    const answers = await ask(ECHO_ALL, place, "", {
      timeoutMs,
      validate: BigInt,
      isEnough: (all) => all.has("r3"),
    })
    expect([...answers]).toEqual([["r3", 7n]])
  })

  it("listens on for the grace period once the answers are enough", async () => {
    const startMs = performance.now()
    await ask(ECHO_ALL, place, "", { timeoutMs, isEnough: () => true, graceMs: 50 })
    expect(performance.now() - startMs).toBeGreaterThanOrEqual(50)
  })

  it("leaves out a silent replica after the timeout", async () => {
    expect((await ask(ECHO, place, "", { replicas: ["r0"], timeoutMs: 30 })).size).toBe(0)
  })

  it("names a replica that does not listen", async () => {
    start("r0", () => undefined)
    const absent = new Set<string>()
    const onNoResponder = (replica: string): void => void absent.add(replica)
    await ask(ECHO, place, "", {
      replicas: ["r0", "r1"],
      timeoutMs,
      onNoResponder,
      isEnough: () => absent.size > 0,
    })
    expect([...absent]).toEqual(["r1"])
  })

  it("ends when its connection closes", async () => {
    const own = await openConnection({ servers: server.url, name: "closing" })
    const asking = ask(ECHO, { ...place, connection: own }, "", { replicas: ["r0"], timeoutMs })
    await own.close()
    expect((await asking).size).toBe(0)
  })
})

describe("serve", () => {
  /** Returns the requests that reach the handler, out of `requests` from each of `askers`. */
  async function handled(
    question: typeof ECHO,
    askers: ReadonlyArray<string>,
    requests: ReadonlyArray<string>,
  ): Promise<ReadonlyArray<string>> {
    const seen: Array<string> = []
    start("r0", (request, { asker }) => void seen.push(`${asker} ${request}`), question)
    for (const asker of askers) {
      using inquiry = new Inquiry(question, place, { replicas: ["r0"], asker })
      for (const request of requests) inquiry.send(request)
    }
    await connection.flush()
    return seen
  }

  it("reassembles a request, and splits an answer, that exceed the server's limit", async () => {
    start("r0", (request) => request)
    const long = "x".repeat(connection.payloadBytesMax + 1)
    const answers = await ask(ECHO, place, long, { replicas: ["r0"], timeoutMs, resendMs: Infinity })
    expect(answers.get("r0")?.length).toBe(long.length)
  })

  it("ignores a request that is too long or malformed", async () => {
    const encodeRequest: typeof ECHO.encodeRequest = (request, ...rest) =>
      request === "{" ? Buffer.from(request) : ECHO.encodeRequest(request, ...rest)
    const question = { ...ECHO, encodeRequest, requestBytesMax: 100 }
    expect(await handled(question, ["gate"], ["x".repeat(100), "{", "fine"])).toEqual(["gate fine"])
  })

  it("gives the operator a rate limit that the peers cannot use up", async () => {
    const seen = await handled({ ...ECHO, requestsPerSecond: 1 }, ["r1", "r2", "gate"], ["a", "b"])
    expect(seen).toEqual(["r1 a", "gate a"])
  })

  it("answers with the question's failure if the handler rejects", async () => {
    start("r0", () => Promise.reject(new Error("no disk")))
    expect((await ask(ECHO, place, "", { replicas: ["r0"], timeoutMs })).get("r0")).toBe("Error: no disk")
  })
})
