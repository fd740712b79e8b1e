import { cpSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { serveGateway } from "@lockstep/gateway"
import { develop } from "lockstep/develop"
import { fromJson, type Json, parseJson, toJson } from "lockstep/dynamic"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { root } from "../source.ts"
import { Echo, KINDS } from "./actors.ts"
import {
  IS_THOROUGH,
  LACKS_TOOLS,
  NODE_MODULES,
  runSchemathesis,
  runTool,
  THOROUGH_TIMEOUT_MS,
} from "./tools.ts"

const EXAMPLES = Object.entries(KINDS).flatMap(([kind, [, ...values]]) =>
  values.map((value) => ({ kind, value })),
)
const ECHOES = EXAMPLES.map(({ kind, value }) => ({ kind, post: value, get: value }))

const stack = new AsyncDisposableStack()
let [folder, url] = ["", ""]

beforeAll(async () => {
  folder = stack.adopt(mkdtempSync(join(tmpdir(), "clients-")), (path) => rmSync(path, { recursive: true }))
  const { servers } = stack.use(await develop([Echo], { onEvent: () => undefined }))
  url = stack.use(await serveGateway({ connect: { servers }, callers: "open", port: 0 })).url
})

afterAll(() => stack.disposeAsync())

describe.skipIf(
  LACKS_TOOLS, // infra/scripts/get-checkers.mjs installs them
)("every kind of value comes back unchanged, by POST and by GET,", { timeout: THOROUGH_TIMEOUT_MS }, () => {
  it("through openapi-python-client", async () => {
    await prepare("?json-parameters=string")
    writeFileSync(join(folder, "python.yaml"), "post_hooks: []\n") // the formatter only takes time
    const flags = [
      "--config",
      "python.yaml",
      "--output-path",
      "echo_client",
      "--meta",
      "none",
      "--fail-on-warning",
    ]
    await runTool(folder, "openapi-python-client", "generate", "--path", "openapi.json", ...flags)
    expect(
      echoesOf(await runTool(folder, "python", join(import.meta.dirname, "round-trip.py"), url)),
    ).toEqual(ECHOES)
  })

  it("through openapi-typescript and openapi-fetch", async () => {
    writeFileSync(join(folder, "main.mts"), typeScriptOf(await prepare("?json-parameters=string")))
    symlinkSync(NODE_MODULES, join(folder, "node_modules"))
    await runTool(folder, "openapi-typescript", "openapi.json", "--output", "api.mts")
    await runTool(
      folder,
      join(root, "node_modules/.bin/tsc"),
      "--strict",
      "--skipLibCheck",
      "--module",
      "nodenext",
      "main.mts",
    )
    expect(echoesOf(await runTool(folder, process.execPath, "main.mjs"))).toEqual(ECHOES)
  })

  it.skipIf(
    !IS_THOROUGH, // too slow for CI
  )("through oapi-codegen (thorough)", async () => {
    await prepare("")
    cpSync(join(import.meta.dirname, "go"), folder, { recursive: true })
    writeFileSync(join(folder, "arguments.go"), goArgumentTypes())
    const flags = ["-generate", "types,client", "-package", "main", "-o", "client.go"]
    await runTool(folder, "go", "tool", "oapi-codegen", ...flags, "openapi.json")
    expect(echoesOf(await runTool(folder, "go", "run", ".", url))).toEqual(ECHOES)
  })
})

describe.skipIf(
  !IS_THOROUGH, // too slow for CI
)("Schemathesis (thorough)", { timeout: THOROUGH_TIMEOUT_MS }, () => {
  // One run of all operations could exceed the time that a test may take. Each half needs the workflow, for its links.
  it.each(["[a-p]", "(?!take)[q-z]"])(
    "finds no failure in one half of the operations (%#)",
    async (others) => {
      const report = await runSchemathesis(folder, url, "--exclude-path-regex", `key./${others}`)
      expect(report).toMatch(/\d+ generated, \d+ passed/)
    },
  )
})

interface Case {
  readonly kind: string
  readonly body: { readonly value: Json }
  readonly query: { readonly value?: Json }
}

/** Writes the document, and the arguments of each example as the document asks for them. */
async function prepare(search: string): Promise<ReadonlyArray<Case>> {
  const text = await (await fetch(`${url}/openapi.json${search}`)).text()
  const { paths } = JSON.parse(text)
  const cases = EXAMPLES.map(({ kind, value }) => {
    const [{ schema }, json] = [paths[`/actors/Echo/{key}/${kind}`].get.parameters.at(-1), toJson(value)]
    const parameter =
      schema === undefined ? json : schema.contentMediaType ? JSON.stringify(json) : untagged(json)
    return { kind, body: { value: json }, query: parameter === null ? {} : { value: parameter } }
  })
  writeFileSync(join(folder, "openapi.json"), text)
  writeFileSync(join(folder, "cases.json"), JSON.stringify(cases))
  return cases
}

function untagged(json: Json): Json {
  if (Array.isArray(json)) return json.map(untagged)
  return typeof json === "object" && json !== null ? (Object.values(json)[0] ?? null) : json
}

/** The arguments are literals, so that the compiler checks them against the generated types. */
function typeScriptOf(cases: ReadonlyArray<Case>): string {
  const path = { key: "a" }
  const lineOf = (verb: string, kind: string, options: object): string =>
    `print(await client.${verb}("/actors/Echo/{key}/${kind}", ${JSON.stringify(options)}))`
  return [
    'import createClient from "openapi-fetch"',
    'import type { paths } from "./api.mjs"',
    `const client = createClient<paths>({ baseUrl: "${url}" })`,
    "const print = (reply: { data?: unknown; error?: unknown }) => console.log(JSON.stringify(reply.error ?? reply.data))",
    ...cases.flatMap(({ kind, body, query }) => [
      lineOf("POST", kind, { params: { path }, body }),
      lineOf("GET", kind, { params: { path, query } }),
    ]),
  ].join("\n")
}

/** Go cannot find a type by its name. */
function goArgumentTypes(): string {
  const names = Object.keys(KINDS).map((kind) => `Echo${kind.charAt(0).toUpperCase()}${kind.slice(1)}`)
  const entries = names.map((name) => `"${name}": reflect.TypeFor[${name}Arguments]()`)
  return `package main\nimport "reflect"\nvar argumentTypes = map[string]reflect.Type{${entries.join()}}\n`
}

/** A client prints two lines for each example: the result of the POST, and that of the GET. */
function echoesOf(output: string): typeof ECHOES {
  const results = output.trim().split("\n").map(parseJson).map(fromJson)
  return EXAMPLES.map(({ kind }, i) => ({ kind, post: results[2 * i], get: results[2 * i + 1] }))
}
