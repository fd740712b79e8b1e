import { gzipSync } from "node:zlib"
import {
  ActorError,
  Command,
  connect,
  HttpRequest,
  Query,
  Replicated,
  stateMachine,
  type Steps,
  valueClass,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { type Development, develop } from "lockstep/develop"
import * as v from "valibot"
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest"
import { z } from "zod"
import { createGateway, type Gateway } from "../src/index.ts"
import { problemOf, resultOf } from "./http.ts"

const Form = z
  .object({
    price: z.number().multipleOf(0.01),
    due: z.coerce.date(),
    id: z.coerce.bigint(),
  })
  .partial()
const Tags = z.preprocess(
  (given) => (typeof given === "string" ? given.split(",") : given),
  z.array(z.string().trim().min(1)),
)

@Replicated({
  name: "Values",
  version: 1,
  mode: stateMachine({ faults: 1, faultModel: "crash" }),
  messaging: true,
})
class Values {
  @Query({ args: [z.unknown()] })
  echo(value: unknown): unknown {
    return value
  }

  @Query({ args: [Form, Tags.optional(), v.optional(v.fallback(v.number(), 7))] })
  fill(form: z.infer<typeof Form>, tags?: Array<string>, count?: number): unknown {
    return { ...form, tags, count }
  }

  @Query({ args: [z.string().nullable(), z.array(z.string()), z.array(z.bigint()).optional()] })
  find(name: string | null, tags: Array<string>, ids?: Array<bigint>): unknown {
    return { name, tags, ids: ids?.join() }
  }

  @Command({ args: [HttpRequest.schema({ body: "json", headers: ["X-Signature", "x-absent"] })] })
  json(request: HttpRequest): unknown {
    return [request.text(), request.json(), request.headers]
  }

  @Command({ args: [HttpRequest.schema({ body: "form" })] })
  form(request: HttpRequest): unknown {
    return [...request.form()]
  }

  @Workflow({ args: [HttpRequest.schema({ body: "bytes" })] })
  *bytes(request: HttpRequest, context: WorkflowContext): Steps<unknown> {
    yield* context.sleep(1)
    return [request.body, request.text()]
  }
}

const link = valueClass(URL, { name: "Link", encode: ({ href }) => href, decode: (text) => new URL(text) })

@Replicated({
  name: "Links",
  version: 1,
  mode: stateMachine({ faults: 1, faultModel: "crash" }),
  values: [link],
})
class Links {
  @Query({ args: [z.instanceof(URL)], returns: v.instance(URL) })
  parent(url: URL): URL {
    if (url.pathname === "/") throw new ActorError("Root", url)
    return new URL(".", url)
  }
}

let development: Development
let gateway: Gateway

beforeAll(async () => {
  development = await develop([Values, Links], { onEvent: () => undefined })
  gateway = createGateway({ connect: { servers: development.servers }, callers: "open" })
})

afterAll(async () => {
  await gateway.close()
  await development.close()
})

const ask = (path: string, init?: RequestInit) =>
  gateway.fetch(new Request(`http://localhost/actors/Values/a/${path}`, init))
const post = (path: string, body: string | Uint8Array, headers = {}) =>
  ask(path, { method: "POST", body, headers })

const tagged = (text: string) => ({ $value: ["Link", text] })
const parent = (url: unknown) =>
  gateway.fetch(
    new Request("http://localhost/actors/Links/a/parent", { method: "POST", body: JSON.stringify({ url }) }),
  )

it("takes, returns and describes the instances of a value class", async () => {
  expect(await resultOf(parent(tagged("a:/b/c")))).toEqual(tagged("a:/b/"))
  expect(await problemOf(parent(tagged("a:/")))).toMatchObject({ data: tagged("a:/") })
  expect(await problemOf(parent(tagged("?")))).toMatchObject({ status: 400 })
  expect(await problemOf(parent("a:/b"))).toMatchObject({
    detail: expect.stringContaining('{"$value":["Link",'),
  })
  const document = await gateway.fetch(new Request("http://localhost/openapi.json"))
  expect(await document.text()).toMatch(/"x-value": ?"Link"/)
})

it("keeps the order of keys, and reads $value as a key for a class without values", async () => {
  const echoed = await post("echo", '[{"z":{"$value":1},"a":{"$value":["a","b"]}}]')
  expect(await echoed.text()).toBe('{"z":{"$value":1},"a":{"$object":{"$value":["a","b"]}}}')
})

it("returns a long integer with the same digits, or refuses it", async () => {
  for (const digits of ["9007199254740991", "175928847299117056", "-9223372036854775808"])
    expect(await (await post("echo", `[${digits}]`)).text()).toBe(digits)
  for (const pending of [post("echo", "[1234567890123456800]"), ask("echo?value=9007199254740993")])
    expect(await problemOf(pending)).toMatchObject({
      status: 400,
      detail: expect.stringContaining("exactly"),
    })
})

it.each(["[", "[draft] title", '"a" or b', "{name}"])(
  "takes %s as text for a parameter that takes any value, but only by GET",
  async (text) => {
    const path = `echo?value=${encodeURIComponent(text)}`
    expect(await resultOf(ask(path))).toBe(text)
    expect(await problemOf(post(path, ""))).toMatchObject({ status: 400, path: "value" })
  },
)

it.each([
  ["/actors/Values/a/echo?value=1", 200],
  ["/events/Values", 200],
  ["/healthz", 200],
  ["/actorsValues", 404],
])("answers HEAD %s without a body", async (path, status) => {
  const response = await gateway.fetch(new Request(`http://localhost${path}`, { method: "HEAD" }))
  expect([response.status, response.body, response.headers.has("content-type")]).toEqual([status, null, true])
})

it("lets the method's own schema convert a value", async () => {
  const form = { price: 8_388_608.04, due: "2030-01-31T12:00:00.000Z", id: "9007199254740993" }
  expect(await resultOf(post("fill", JSON.stringify([form, "red, blue", "many"])))).toEqual({
    price: form.price,
    due: { $date: form.due },
    id: { $bigint: form.id },
    tags: ["red", "blue"],
    count: 7,
  })
})

it.each([
  ['[{"due":"soon"}]', /due: .*date/],
  ['[{"price":{"$number":"NaN"}}]', /price: .*NaN/],
  ['[{},"red, "]', /argument 2 does not match its schema: 1: Too small/],
])("says why the replicas refuse %s", async (body, detail) => {
  expect(await problemOf(post("fill", body))).toMatchObject({
    status: 400,
    detail: expect.stringMatching(detail),
  })
})

describe("a query string", () => {
  it.each([
    ["name=&tags=&ids=", { name: "", tags: [], ids: "" }],
    ["", { name: null, tags: [] }],
    [
      "name=ada&tags=a,b&ids=9007199254740993&ids=1",
      { name: "ada", tags: ["a,b"], ids: "9007199254740993,1" },
    ],
    [`name=${"[".repeat(40)}&tags=[]&tags=`, { name: "[".repeat(40), tags: ["[]", ""] }],
    ['name=null&tags=["a","b"]&ids=[{"$bigint":"5"}]', { name: null, tags: ["a", "b"], ids: "5" }],
  ])("is read by the parameters' schemas: %s", async (query, found) => {
    expect(await resultOf(ask(`find?${query}`))).toEqual(found)
  })

  it("does not fill in the arguments of an empty POST", async () => {
    expect(await problemOf(post("find", ""))).toMatchObject({ status: 400, path: "name" })
  })
})

describe("a method that takes the request", () => {
  const body = '{ "id": 9007199254740993, "a": {"$set": 1.50, "é": 1} }\n'
  const headers = { "X-Signature": "abc", cookie: "secret", "x-other": "1" }
  const a = { $set: 1.5, é: 1 }

  it("gets the body unchanged, and only the chosen headers", async () => {
    const expected = [body, { id: { $bigint: "9007199254740993" }, a }, { "x-signature": "abc" }]
    expect(await resultOf(post("json?token=secret", body, headers))).toEqual(expected)
    expect(await resultOf(post("json", gzipSync(body), { ...headers, "content-encoding": "gzip" }))).toEqual(
      expected,
    )
  })

  it("gets the same from a typed client", async () => {
    const client = await connect({ servers: development.servers })
    onTestFinished(() => client.close())
    const result = await client.actor(Values, "a").json(new HttpRequest({ body, headers }))
    expect(result).toEqual([body, { id: 9_007_199_254_740_993n, a }, { "x-signature": "abc" }])
  })

  it("reads a form", async () => {
    const sent = new URLSearchParams("a=1+%2B&a=é")
    expect(await resultOf(ask("form", { method: "POST", body: sent }))).toEqual([...sent])
  })

  it("may be a workflow, and take any bytes", async () => {
    const pending = post("bytes", new Uint8Array([97, 255]), {
      "content-type": "image/png",
      prefer: "wait=30",
    })
    expect(await resultOf(pending)).toMatchObject({ result: [{ $bytes: "Yf8=" }, "a\uFFFD"] })
  })

  it.each([
    ["json", "{", "application/json", 400],
    ["json", `${"[".repeat(33)}${"]".repeat(33)}`, "application/json", 400],
    ["json", "{}", "text/xml", 415],
    ["form", "{}", "application/json", 415],
  ])("refuses a body of another kind (%#)", async (method, sent, type, status) => {
    expect(await problemOf(post(method, sent, { "content-type": type }))).toMatchObject({
      status,
      tookEffect: "no",
    })
  })
})
