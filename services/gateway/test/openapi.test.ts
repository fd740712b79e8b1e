import type { ApiMethod } from "lockstep/dynamic"
import { expect, it } from "vitest"
import { documentOf } from "../src/openapi/document.ts"

const NOTHING = { type: "object", properties: { $undefined: { const: true } } }

function methodOf(name: string, more: Partial<ApiMethod> = {}): ApiMethod {
  return {
    name,
    target: name,
    kind: "command",
    isAsynchronous: false,
    parameters: [],
    transforms: [],
    result: {},
    ...more,
  }
}

function documentFor(classes: Readonly<Record<string, ReadonlyArray<ApiMethod>>>) {
  const mode = { kind: "state-machine", quorum: 2, rules: {}, reads: ["linearizable"] }
  const api = {
    groups: [],
    classes: Object.entries(classes).map(([name, methods]) => ({
      group: "main",
      version: 1,
      mode,
      messaging: false,
      name,
      methods,
    })),
  }
  return JSON.parse(JSON.stringify(documentOf(api, { basePath: "", isOpen: true })))
}

it("names operations after the shortest part of the class's name that is its own", () => {
  const { paths } = documentFor({
    "shop/Wallet": [
      methodOf("topUp"),
      methodOf("top_up"),
      methodOf("credit", { allow: ["shop:shop/Order"] }),
    ],
    "a/Cart": [methodOf("add")],
    "b/Cart": [methodOf("add")],
  })
  expect(JSON.stringify(paths).match(/(?<="operationId":")\w+/g)).toEqual([
    "walletTopUp",
    "walletTopUp2",
    "listWalletKeys",
    "aCartAdd",
    "listACartKeys",
    "bCartAdd",
    "listBCartKeys",
  ])
})

it("encodes a class's name only if its slashes would mislead", () => {
  const { paths } = documentFor({ a: [], "a/b/c": [], "x/../y": [], "x/y": [] })
  expect(Object.keys(paths)).toEqual(["/actors/a", "/actors/a%2Fb%2Fc", "/actors/x%2F..%2Fy", "/actors/x/y"])
})

it("documents an undefined result as 204", () => {
  const results = [NOTHING, { anyOf: [{ type: "string" }, NOTHING] }, { type: "string" }, {}]
  const { paths } = documentFor({ A: results.map((result, index) => methodOf(`m${index}`, { result })) })
  const statuses = results.map((_, index) =>
    Object.keys(paths[`/actors/A/{key}/m${index}`].post.responses).filter((status) => status < "300"),
  )
  expect(statuses).toEqual([["204"], ["200", "204"], ["200"], ["200", "204"]])
})

it("documents the refusals of the HTTP server, which any request can get", () => {
  const { get, post } = documentFor({ A: [methodOf("m", { kind: "query" })] }).paths["/actors/A/{key}/m"]
  for (const { responses } of [get, post])
    expect(Object.keys(responses)).toEqual(expect.arrayContaining(["408", "431"]))
})

it("moves the definitions of a recursive schema into the components", () => {
  const tree = { $ref: "#/$defs/node", $defs: { node: { type: "array", items: { $ref: "#/$defs/node" } } } }
  const document = documentFor({
    A: [methodOf("m", { parameters: [{ name: "x", schema: tree, isOptional: false }] })],
  })
  const reference = { $ref: "#/components/schemas/AMNode" }
  expect(document.components.schemas).toMatchObject({
    AMNode: { items: reference },
    AMArguments: { properties: { x: reference } },
  })
  expect(JSON.stringify(document)).not.toContain("$defs")
})

it("describes runs only if a caller can start one, with links and the results' schemas", () => {
  const workflowOf = (name: string, result: ApiMethod["result"], more = {}) =>
    methodOf(name, { workflow: { result }, ...more })
  const inner = workflowOf("inner", {}, { allow: ["main:A"] })
  expect(JSON.stringify(documentFor({ A: [inner] }))).not.toMatch(/runs|RunStatus/)

  const { paths, components } = documentFor({
    A: [workflowOf("buy", { type: "string" }), workflowOf("ship", NOTHING), inner],
  })
  const { responses } = paths["/actors/A/{key}/buy"].post
  expect(Object.keys(responses).filter((status) => status < "300")).toEqual(["200", "202"])
  expect(responses[202].links).toMatchObject({
    status: { operationId: paths["/runs/{id}"].get.operationId },
    cancel: { operationId: paths["/runs/{id}/cancel"].post.operationId },
  })
  expect(components.schemas).toMatchObject({
    ABuyEndedRun: { properties: { result: { $ref: "#/components/schemas/ABuyResult" }, statusUrl: {} } },
    ABuyResult: { type: "string" },
    RunStatus: { properties: { result: { anyOf: [{ $ref: "#/components/schemas/ABuyResult" }] } } },
  })
})
