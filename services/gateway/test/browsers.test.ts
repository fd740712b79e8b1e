import {
  Command,
  HttpRequest,
  Replicated,
  stateMachine,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { develop, type Development } from "lockstep/develop"
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest"
import {
  createGateway,
  createToken,
  type GatewayOptions,
  type GatewayTarget,
  hashToken,
} from "../src/index.ts"
import { Account } from "./actors.ts"
import { eventsOf, problemOf, resultOf } from "./http.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "Hook", version: 1, mode, messaging: true, onError: "rollback" })
class Hook {
  @Command({ args: [HttpRequest.schema({ body: "form" })] })
  receive(request: HttpRequest): string | null {
    return request.form().get("a")
  }

  @Workflow({ onFailure: "suspend", allow: ["web", "auditor"] })
  *crash(context: WorkflowContext): Steps<void> {
    yield* context.until(() => true)
    throw new Error("a secret")
  }
}

const [ACCOUNTS, EVENTS, PAGE] = ["/actors/bank/Account", "/events/bank/Account", "https://shop.example"]
const token = createToken()
let development: Development

beforeAll(async () => {
  development = await develop([Account, Hook], { onEvent: () => undefined })
})

afterAll(() => development.close())

/** By default, the cookie is the user's name, and each user owns the account of that name. */
function mount(options: Partial<GatewayOptions> = {}) {
  const failures: Array<string> = []
  const gateway = createGateway({
    connect: { servers: development.servers },
    callers: [{ name: "web" }, { name: "auditor", tokenHashes: [hashToken(token)] }],
    origins: ["HTTPS://Shop.Example:443/"],
    authorize({ headers }, { key }) {
      const user = headers.get("cookie")
      if (!user) return { refuse: 401 }
      return key === user || key === "shared" ? { caller: "web", user } : { refuse: 403 }
    },
    onError: (error) => void failures.push(String(error)),
    ...options,
  })
  const as = (cookie: string, line: string, headers = {}) => {
    const [method = "", path, body = null] = line.split(" ")
    return gateway.fetch(
      new Request(`http://localhost${path}`, { method, body, headers: { cookie, ...headers } }),
    )
  }
  return { ...gateway, as, failures }
}

describe("authorize", () => {
  it("binds a user to their own actor, events and runs", async () => {
    await using gateway = mount()
    const start = async (user: string) =>
      (await gateway.as(user, `POST ${ACCOUNTS}/${user}/save [1]`)).headers.get("location") ?? ""
    const [own, other] = [await start("ada"), await start("bob")]
    const lines = [
      `POST ${ACCOUNTS}/bob/deposit [1]`,
      `GET ${ACCOUNTS}/ada/../bob/balance`,
      `GET ${ACCOUNTS}/ada%2F..%2Fbob/balance`,
      `GET ${ACCOUNTS}`,
      `GET ${EVENTS}?key=bob`,
      `GET ${EVENTS}`,
      `GET ${other}`,
      `POST ${other}/cancel`,
      "GET /actors/No/such/class",
      "GET /openapi.json",
    ]
    for (const line of lines) {
      expect([line, (await gateway.as("", line)).status]).toEqual([line, 401])
      expect(await problemOf(gateway.as("ada", line))).toMatchObject({ status: 403, tookEffect: "no" })
    }
    expect((await gateway.as("ada", `GET ${EVENTS}?key=ada&key=bob`)).status).toBe(400)
    const spliced = own.replace(/run_\w{20}/, /run_\w{20}/.exec(other)?.[0] ?? "")
    for (const line of [`GET ${spliced}`, `POST ${spliced}/cancel`])
      expect(await problemOf(gateway.as("ada", line))).toMatchObject({ code: "UnknownRun" })
    expect(await resultOf(gateway.as("bob", `GET ${other}`))).toMatchObject({ state: "running" })
    const bearer = { authorization: `Bearer ${token}` }
    expect(await resultOf(gateway.as("", `POST ${ACCOUNTS}/bob/audit`, bearer))).toBe("auditor")
    expect((await gateway.as("ada", `POST ${ACCOUNTS}/ada/audit`)).status).toBe(403)
  })

  it("sees the decoded target, and the arguments however they were sent", async () => {
    const seen: Array<unknown> = []
    const authorize = async (_: Request, target: GatewayTarget) => {
      seen.push(target.kind === "call" ? { ...target, args: await target.args() } : target)
      return { caller: "web" }
    }
    await using gateway = mount({ authorize })
    for (const rest of ["?cents=2", " [2]", ' {"cents":2}'])
      await resultOf(gateway.as("", `POST /actors/bank%2FAccount/a%2Fb/deposit${rest}`))
    expect((await gateway.as("", `GET ${ACCOUNTS}/?prefix=a%2F`)).status).toBe(403)
    const call = { kind: "call", class: "bank/Account", key: "a/b", method: "deposit", args: [2] }
    expect(seen).toEqual([call, call, call, { kind: "keys", class: "bank/Account", prefix: "a/" }])
    expect((await gateway.as("", `POST ${ACCOUNTS}/a/deposit [0]`)).status).toBe(400)
  })

  it("refuses the request if it has a bug, and tells only the operator", async () => {
    const answers = [
      undefined,
      true,
      "web",
      { caller: "nobody" },
      { caller: "web", refuse: true },
      { caller: "web", userId: "a" },
    ]
    await using gateway = mount({
      authorize: () => (answers.length > 0 ? (answers.pop() as never) : Promise.reject(new Error("secret"))),
    })
    for (let left = 7; left > 0; left--)
      expect(await problemOf(gateway.as("", `POST ${ACCOUNTS}/bug/deposit [1]`))).toMatchObject({
        status: 500,
        tookEffect: "no",
        detail: expect.not.stringContaining("secret"),
      })
    expect(gateway.failures.join()).toMatch(
      /must return.*"nobody".*got 'web'.*got true.*got undefined.*secret/,
    )
  })

  it("keeps the idempotency keys and the limits of users apart", async () => {
    await using gateway = mount({ limits: { userRequestsPerSecond: 2 } })
    const deposit = (user: string) =>
      gateway.as(user, `POST ${ACCOUNTS}/shared/deposit [1]`, { "idempotency-key": "k" })
    const burst = await Promise.all(["ada", "ada", "ada"].map(deposit))
    expect(await Promise.all(burst.map(async (one) => (one.ok ? one.json() : one.status)))).toEqual([
      1, 1, 429,
    ])
    expect(await resultOf(deposit("bob"))).toBe(2)
  })

  it("cannot be bypassed by webhooks", () => {
    expect(() => mount({ webhooks: { "Hook.receive": "web" } })).toThrow("past authorize")
  })

  it("is named if it has read the body, as is a misspelt option", async () => {
    using warn = vi.spyOn(process, "emitWarning").mockReturnValue()
    const authorize = (request: Request) => request.text().then(() => ({ caller: "web" }))
    await using gateway = mount({ authorize, origin: [PAGE] } as object)
    expect((await gateway.as("", `POST ${ACCOUNTS}/a/deposit [1]`)).status).toBe(500)
    expect(JSON.stringify([warn.mock.calls, gateway.failures])).toMatch(
      /ignores the option origin\..*target\.args/,
    )
  })

  it("keeps an exception's message from users", async () => {
    await using gateway = mount()
    const run = (await gateway.as("ada", "POST /actors/Hook/ada/crash")).headers.get("location")
    const textFor = async (headers: object) => (await gateway.as("ada", `GET ${run}`, headers)).text()
    expect(await textFor({ authorization: `Bearer ${token}` })).toContain("secret")
    expect(await textFor({})).toMatch(/^(?!.*secret).*suspended/)
  })

  it("is asked again about a stream, which ends for that purpose", async () => {
    await using gateway = mount({ limits: { reauthorizeMs: 20 } })
    expect(await (await gateway.as("ada", `GET ${EVENTS}?key=ada`)).text()).toContain("event: started")
  })
})

it("a webhook ignores its sender's idempotency key, and refuses a form that it would garble", async () => {
  // oxlint-disable-next-line typescript/no-unnecessary-type-assertion -- the compiler needs it
  await using gateway = mount({ authorize: undefined as never, webhooks: { "Hook.receive": "web" } })
  const headers = {
    "idempotency-key": "k",
    "content-type": "application/x-www-form-urlencoded; charset=latin1",
  }
  const send = (text: string) => gateway.as("", `POST /actors/Hook/h/receive a=${text}`, headers)
  for (const text of ["1", "2"]) expect(await resultOf(send(text))).toBe(text)
  expect((await send("%E9")).status).toBe(415)
})

describe("a web page", () => {
  it("of a listed origin passes the preflight, and reads results and refusals", async () => {
    await using gateway = mount()
    const [path, page] = [`${ACCOUNTS}/cy/deposit`, { origin: PAGE, "sec-fetch-site": "cross-site" }]
    const asks = { "access-control-request-method": "POST", "access-control-request-headers": "prefer" }
    const responses = [
      await gateway.as("", `OPTIONS ${path}`, { ...page, ...asks }),
      await gateway.as("cy", `POST ${path} [1]`, page),
      await gateway.as("", `POST ${path} [1]`, page),
    ]
    expect(responses.map(({ status }) => status)).toEqual([204, 200, 401])
    expect(responses[0]?.headers.get("access-control-allow-headers")).toBe("prefer")
    for (const { headers } of responses) expect(headers.get("access-control-allow-origin")).toBe(PAGE)
  })

  it("of another origin cannot borrow the user's cookie", async () => {
    await using gateway = mount()
    const send = (headers: object) => gateway.as("di", `POST ${ACCOUNTS}/di/deposit [1]`, headers)
    for (const origin of [`${PAGE}.other.example`, "http://shop.example", "null", "http://localhost:1"]) {
      const { status, headers } = await send({ origin })
      expect([origin, status, headers.has("access-control-allow-origin")]).toEqual([origin, 403, false])
    }
    expect(await resultOf(send({ origin: "https://own.example", "sec-fetch-site": "same-origin" }))).toBe(1)
  })

  it('of this machine may call an open gateway that lists "loopback"', async () => {
    // oxlint-disable-next-line typescript/no-unnecessary-type-assertion -- the compiler needs it
    await using gateway = mount({ callers: "open", authorize: undefined as never, origins: ["loopback"] })
    const statusOf = async (origin: string) =>
      (await gateway.as("", `GET ${ACCOUNTS}/a/balance`, { origin })).status
    const origins = ["http://localhost:5173", "https://[::1]", "http://localhost.other.example", "loopback"]
    expect(await Promise.all(origins.map(statusOf))).toEqual([200, 200, 403, 403])
  })

  it.each(["*", "shop.example", "https://*.example", `${PAGE}/cart`, "null"])(
    "cannot be listed as %s",
    (origin) => {
      expect(() => mount({ origins: [origin] })).toThrow("a scheme and a host")
    },
  )
})

describe("an EventSource", () => {
  const source = { accept: "text/event-stream" }

  it("gets 200 for a temporary problem, and keeps its id, but stops at a lasting one", async () => {
    await using gateway = mount({ limits: { userStreamsMax: 1 } })
    const open = (user: string, headers: object = source) =>
      gateway.as(user, `GET ${EVENTS}?key=shared`, headers)
    const first = async (user: string, headers?: object) =>
      (await eventsOf(await open(user, headers)).next()).value
    const id = (await first("ada"))?.["id"]
    expect(await first("bob")).toMatchObject({ event: "started" })
    const problem = (code: string) => ({ event: "problem", data: expect.stringContaining(code) })
    expect(await first("ada", { ...source, "last-event-id": id })).toMatchObject({
      ...problem("RateLimited"),
      id,
    })
    expect([(await open("ada", {})).status, (await open("")).status]).toEqual([429, 401])
    await gateway.close()
    expect(await first("ada")).toMatchObject(problem("Unavailable"))
  })

  it("gets newer ids while only other actors have events", async () => {
    await using gateway = mount({ limits: { heartbeatMs: 20 } })
    const open = async (user: string, headers = {}) =>
      eventsOf(await gateway.as(user, `GET ${EVENTS}?key=${user}`, headers))
    const [quiet] = [await open("quiet"), await open("busy")]
    const start = (await quiet.next()).value?.["id"]
    await resultOf(gateway.as("busy", `POST ${ACCOUNTS}/busy/deposit [1]`))
    let id: string | undefined
    while (id === undefined) id = (await quiet.next()).value?.["id"]
    expect(id).not.toBe(start)
    await resultOf(gateway.as("quiet", `POST ${ACCOUNTS}/quiet/deposit [7]`))
    const resumed = await open("quiet", { "last-event-id": id })
    let data = "{}"
    while (data === "{}") data = (await resumed.next()).value?.["data"] ?? "{}"
    expect(data).toContain('"7"')
  })
})
