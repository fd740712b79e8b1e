import { expect, it } from "vitest"
import { ReplayingAdmission } from "../src/earlier/admission.ts"
import {
  classUnder,
  Command,
  defineActor,
  encodeArguments,
  HttpRequest,
  Query,
  Replicated,
} from "../src/index.ts"
import { schemaWarnings, validateArgumentsAtReplica } from "../src/validation/enforcement.ts"

const schema = HttpRequest.schema({ body: "bytes", headers: ["x-signature"] })

function define(decorate: typeof Command, args: ReadonlyArray<typeof schema>) {
  class Hook {
    receive(_first: unknown, _second: unknown): void {}
  }
  Reflect.apply(decorate({ args }), undefined, [Hook.prototype, "receive"])
  const mode = { kind: "test", traits: { executes: "all" } }
  Reflect.apply(Replicated, undefined, [{ name: "Hook", version: 1, mode }])(Hook)
  return defineActor(Hook)
}

const definition = define(Command, [schema])
const member = definition.members.get("receive") ?? expect.unreachable()

it.each(["Authorization", "cookie", "Proxy-Authorization"])("a method cannot take the header %s", (name) => {
  expect(() => HttpRequest.schema({ body: "json", headers: [name] })).toThrow(
    "the log would store the credentials",
  )
})

it("a client sends only the chosen headers", async () => {
  const request = new HttpRequest({ body: "", headers: { "X-Signature": "chosen", Authorization: "secret" } })
  const { buffer, start, end } = await encodeArguments(member, [request])
  expect(
    buffer
      .subarray(start, end)
      .toString()
      .match(/chosen|secret/g),
  ).toEqual(["chosen"])
})

it("replicas check a request from any client", () => {
  const args = [{ body: new Uint8Array([97]), headers: { cookie: "secret" } }]
  expect(validateArgumentsAtReplica(member, args)).toBeUndefined()
  expect(args).toStrictEqual([new HttpRequest({ body: "a" })])
  expect(validateArgumentsAtReplica(member, [{ body: 1 }])).toBe("argument 1: body: expected bytes")
  expect(schemaWarnings(definition)).toEqual([])
})

it("the refusal of a call by name lists the issues, but keeps its text under earlier rules", () => {
  const admission = new ReplayingAdmission({ callers: undefined, guardsSchemas: true, supportsKeys: true })
  const refusalUnder = (version: number) =>
    admission.validate({ definition: classUnder(version, definition), member }, [{ body: 1 }, [0]])?.detail
  expect([3, 4].map(refusalUnder)).toEqual([
    "argument 1 does not match its schema",
    "argument 1 does not match its schema: body: expected bytes",
  ])
})

it("a request is the only argument of a command or workflow", () => {
  expect(() => define(Command, [schema, schema])).toThrow("the only argument")
  expect(() => define(Query, [schema])).toThrow("of a command or workflow")
})
