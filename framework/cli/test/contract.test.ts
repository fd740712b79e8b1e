import type { ApiClass, ApiMethod } from "@lockstep/runtime/dynamic"
import { describe, expect, it } from "vitest"
import { valueChangesOf } from "../src/contract/contract.ts"
import { printable, printableJson } from "../src/terminal.ts"
import { moduleOf } from "../src/contract/module.ts"

const method: ApiMethod = {
  name: "m",
  target: "A/m",
  kind: "command",
  isAsynchronous: false,
  parameters: [],
  result: {},
}

function classOf(name: string, methods: ReadonlyArray<ApiMethod> = []): ApiClass {
  const mode = { kind: "state-machine", quorum: 2, rules: {}, reads: [] }
  return { name, group: "main", version: 1, mode, messaging: false, methods }
}

describe("a contract module", () => {
  it("gives every class its own name, which hides no global type", () => {
    const classes = ["shop/Cart", "a/Wallet", "b/Wallet", "a-wallet", "Map", "class", "v/2"].map((name) =>
      classOf(name),
    )
    const names = [...moduleOf(classes, "main").matchAll(/^export const (\w+)/gm)].map(([, name]) => name)
    expect(names).toEqual(["Cart", "AWallet", "BWallet", "AWallet2", "MapActor", "Class", "Actor2"])
  })

  it("keeps odd names and descriptions as text", () => {
    const parameters = [{ name: "a b", schema: { description: "ends */ here\n\u009B" }, isOptional: false }]
    const text = moduleOf([classOf("A", [{ ...method, name: "new", parameters }])], "main")
    expect(text).toContain(
      '  /** A command. @param a b ends *\\/ here \\u009b */\n  "new"(arg0: unknown): Promise<unknown>',
    )
  })

  it("types a value, and shows that removing a name breaks callers", () => {
    const [plain, valued] = [
      classOf("A"),
      { ...classOf("A", [{ ...method, result: { "x-value": "D" } }]), values: ["D"] },
    ]
    const text = moduleOf([classOf("B"), valued], "main")
    expect(text).toContain("Promise<lockstep.OpaqueValue>")
    expect(valueChangesOf(moduleOf([plain], "main"), [valued])).toEqual([])
    for (const earlier of [text, JSON.stringify({ classes: [valued] })]) {
      expect(valueChangesOf(earlier, [plain]).join()).toContain("no longer has the value class D")
      expect(valueChangesOf(earlier, [classOf("B"), { ...valued, values: ["D", "E"] }])).toEqual([])
    }
  })
})

it("text for a terminal has no control characters, and JSON keeps its value", () => {
  const text = "a\u001B[2J\u009B\u202E\né"
  expect(printable(text)).toBe("a\\u001b[2J\\u009b\\u202e\\u000aé")
  expect(printableJson(text)).toMatch(/^[ -~é]+$/)
  expect(JSON.parse(printableJson(text))).toBe(text)
})
