import {
  type ActorContext,
  Command,
  connect,
  Query,
  Replicated,
  stateMachine,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { develop, type Development } from "lockstep/develop"
import { connectDynamic } from "lockstep/dynamic"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { z } from "zod"
import { createGateway, createToken, type Gateway, hashToken } from "../src/index.ts"
import { problemOf, resultOf } from "./http.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const Profile = z.object({ name: z.string() })
const RECORD = { name: "Ada", passwordHash: "secret" }
const Foreign = {
  "~standard": { version: 1, vendor: "other", validate: (value: unknown) => ({ value }) },
} as const

@Replicated({ name: "Wallet", version: 1, mode, messaging: true })
class Wallet {
  cents = 0

  @Command({ allow: ["web"] })
  pay(cents: number, context: ActorContext): number {
    context.emit({ cents })
    return (this.cents += cents)
  }

  @Command()
  mint(secretCents: number): number {
    return (this.cents += secretCents)
  }

  @Command({ allow: ["web"] })
  settle(bill: { cents: number }): number {
    return (this.cents -= bill.cents)
  }

  @Query({ returns: Profile, allow: "anyone" })
  profile(): { name: string } {
    return RECORD
  }

  @Query({ returns: Foreign, allow: ["web"] })
  foreign(): unknown {
    return RECORD
  }

  @Workflow({ returns: Profile, allow: ["web"] })
  *register(context: WorkflowContext): Steps<object> {
    yield* context.actor(Wallet, "bank").mint(0)
    return RECORD
  }

  @Workflow({ allow: ["web"] })
  *follow(context: WorkflowContext): Steps<void> {
    yield* context.actor(Wallet, "secret-key").audit()
  }

  @Workflow()
  *audit(context: WorkflowContext): Steps<void> {
    yield* context.until(() => this.cents < 0)
  }
}

@Replicated({ name: "Payroll", version: 1, mode, messaging: true, events: { allow: ["reports"] } })
class Payroll {
  @Workflow({ allow: ["hr"] })
  *raise(context: WorkflowContext): Steps<number> {
    yield* context.sleep(20)
    return 7
  }
}

class Base {
  @Command({ args: [z.int().positive().default(1)], allow: ["staff"] })
  take(cents: number): number {
    return cents
  }

  @Query({ returns: z.object({ name: z.string().default("") }), allow: ["staff"] })
  profile(): object {
    return RECORD
  }
}

@Replicated({ name: "Branch", version: 1, mode })
class Branch extends Base {
  @Command()
  override take(cents: number): number {
    return cents
  }

  @Query()
  override profile(): object {
    return RECORD
  }

  @Query({
    returns: z.looseObject({ name: z.string() }).transform(({ name }) => ({ name })),
    allow: ["staff"],
  })
  masked(): { name: string } {
    return RECORD
  }
}

const token = createToken()
const BEARER = { authorization: `Bearer ${token}` }
let development: Development
let gateway: Gateway

beforeAll(async () => {
  development = await develop([Wallet, Payroll, Branch], { partitions: 2, onEvent: () => undefined })
  gateway = createGateway({
    connect: { servers: development.servers },
    callers: [{ name: "web", tokenHashes: [hashToken(token)] }, { name: "reports" }, { name: "staff" }],
    // This function lets everything through.
    async authorize({ headers }, target) {
      if (target.kind === "call" && headers.has("reads-args")) await target.args()
      return { caller: headers.get("caller") ?? "web", user: headers.get("user") ?? undefined }
    },
  })
})

afterAll(async () => {
  await gateway.close()
  await development.close()
})

function send(line: string, headers = {}): Promise<Response> {
  const [method = "", path, body = null] = line.split(" ")
  return gateway.fetch(new Request(`http://localhost${path}`, { method, body, headers }))
}

async function startRun(line: string, headers = {}): Promise<string> {
  return (await send(line, headers)).headers.get("location") ?? ""
}

describe("a request without a token", () => {
  it.each([{}, { "reads-args": "yes" }])("cannot tell a closed method from none (%o)", async (headers) => {
    const paths = ["mint [5]", "mint {}", "audit", "mitn", "lockstep%2Fkeys", "lockstep%2Fstate"]
    const lines = [...paths.map((path) => `POST /actors/Wallet/a/${path}`), "POST /actors/Walet/a/pay"]
    const problems = await Promise.all(lines.map((line) => problemOf(send(line, headers))))
    expect(problems[0]).toMatchObject({ status: 403, tookEffect: "no" })
    expect(problems).toEqual(lines.map(() => problems[0]))
    expect(await resultOf(send("POST /actors/Wallet/a/mint [0]", BEARER))).toBe(0)
  })

  it.each([
    "/actors/Wallet",
    "/actors/Nothing",
    "/events/Wallet?key=a",
    "/events/Payroll",
    "/events/Nothing",
  ])("cannot read %s", async (path) => {
    expect(await problemOf(send(`GET ${path}`))).toMatchObject({ status: 403 })
  })

  it("reads the events that name its caller", async () => {
    const response = await send("HEAD /events/Payroll", { caller: "reports" })
    expect(response.status).toBe(200)
  })

  it("can neither read nor cancel a run of a closed workflow", async () => {
    const run = await startRun("POST /actors/Wallet/b/audit", BEARER)
    for (const line of [`GET ${run}`, `POST ${run}/cancel`])
      expect(await problemOf(send(line))).toMatchObject({ status: 403, tookEffect: "no" })
    expect(await resultOf(send(`GET ${run}`, BEARER))).toMatchObject({ state: "running" })
  })

  it("does not learn which actors a run calls", async () => {
    const run = await startRun("POST /actors/Wallet/c/follow")
    await expect.poll(async () => (await send(`GET ${run}`, BEARER)).text()).toContain("secret-key")
    expect(await resultOf(send(`GET ${run}`))).toMatchObject({ waitsFor: [{ kind: "child", target: "" }] })
  })

  it("gets a description of only what is open to it", async () => {
    const text = await (await send("GET /openapi.json")).text()
    expect(text).not.toMatch(/mint|secretCents|audit|Payroll/)
    expect(Object.keys(JSON.parse(text).paths).filter((path) => !path.startsWith("/runs"))).toEqual(
      ["pay", "profile", "foreign", "register", "follow"].map((name) => `/actors/Wallet/{key}/${name}`),
    )
    expect(await (await send("GET /openapi.json", BEARER)).text()).toContain("secretCents")
  })

  it.each([{}, { user: "" }])("cannot have an idempotency key without a user (%o)", async (headers) => {
    const pay = (more: object) => send("POST /actors/Wallet/d/pay [0]", { ...headers, ...more })
    expect(await problemOf(pay({ "idempotency-key": "k" }))).toMatchObject({ status: 400, tookEffect: "no" })
    expect([await resultOf(pay({})), await resultOf(pay({ "idempotency-key": "k", user: "ada" }))]).toEqual([
      0, 0,
    ])
  })

  it("gets no result whose schema the gateway cannot read", async () => {
    expect(await problemOf(send("GET /actors/Wallet/a/foreign"))).toMatchObject({ status: 403 })
  })

  it.each([
    ["take [-5]", "does not inherit args"],
    ["profile", "does not inherit returns"],
    ["masked", "has a transform"],
  ])("cannot call %s, which %s", async (call, reason) => {
    expect(await problemOf(send(`POST /actors/Branch/a/${call}`, { caller: "staff" }))).toMatchObject({
      status: 403,
      tookEffect: "no",
      detail: expect.stringContaining(reason),
    })
  })
})

describe.each([{}, BEARER])("every request (%#)", (headers) => {
  it("gets only the declared fields of a result, also of a run", async () => {
    const started = await send("POST /actors/Wallet/e/register", { ...headers, prefer: "wait=30" })
    const run = started.headers.get("location")
    const statuses = [started, send(`GET ${run}`, headers), send(`POST ${run}/cancel`, headers)]
    for (const status of statuses) expect(Object(await resultOf(status)).result).toEqual({ name: "Ada" })
    expect(await resultOf(send("GET /actors/Wallet/e/profile", headers))).toEqual({ name: "Ada" })
  })

  it("is refused if nothing checks one of its arguments", async () => {
    expect(await problemOf(send('POST /actors/Wallet/f/settle [{"amount":5}]', headers))).toMatchObject({
      status: 400,
      detail: expect.stringContaining("nothing checks its parameter bill"),
    })
  })
})

it("the option events binds typed and dynamic clients, and not the wait for a run", async () => {
  const { servers } = development
  await using hr = await connect({ servers, callerName: "hr" })
  await using dynamic = await connectDynamic({ servers, callerName: "hr" })
  await using reports = await connect({ servers, callerName: "reports" })
  for (const subscription of [hr.events(Payroll), await dynamic.events("Payroll", { key: "a" })])
    await expect(subscription.started).rejects.toThrow('caller "hr" is not in the `events` option')
  await expect(reports.events(Payroll).started).resolves.toBeTypeOf("string")
  await expect(reports.events(Wallet).started).rejects.toMatchObject({ name: "Forbidden" })
  const run = await hr.actor(Payroll, "a").raise()
  expect(await run.result()).toBe(7)
  await expect(reports.run(run.id).result()).rejects.toMatchObject({ name: "Forbidden" })
})
