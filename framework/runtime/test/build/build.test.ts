import { spawnSync } from "node:child_process"
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { afterAll, describe, expect, it } from "vitest"

const root = new URL("../../../../", import.meta.url).pathname
mkdirSync(join(root, ".cache"), { recursive: true })
const folder = mkdtempSync(join(root, ".cache/build-"))
afterAll(() => rmSync(folder, { recursive: true }))

const FILES = {
  "actors.mjs": `import { Command, Replicated, stateMachine } from "lockstep"
import { rate } from "./rules/rate.mjs"
export class Account { cents = 0; deposit(cents) { return (this.cents += cents * rate) } }
Command()(Account.prototype, "deposit", Object.getOwnPropertyDescriptor(Account.prototype, "deposit"))
Replicated({ name: "bank/Account", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })(Account)`,
  "rules/rate.mjs": `import fees from "./fees.json" with { type: "json" }\nexport const rate = fees.rate`,
  "rules/fees.json": `{ "rate": 1 }`,
}

/** Describes the build of a service in its own folder and process. `files` overrides the default files. */
function built(name: string, files: Partial<typeof FILES> = {}) {
  for (const [file, text] of Object.entries({ ...FILES, ...files })) {
    mkdirSync(join(folder, name, file, ".."), { recursive: true })
    writeFileSync(join(folder, name, file), text)
  }
  const program = `
    import { defineActors } from "@lockstep/actor"
    import { describeBuild } from "${root}framework/runtime/dist/build/build.js"
    const { Account } = await import("${join(folder, name, "actors.mjs")}")
    const { digest, parts, classes } = describeBuild(defineActors([Account]), { determinism: "guarded" })
    console.log(JSON.stringify({ digest, parts: Object.fromEntries(parts), classes: Object.fromEntries(classes) }))`
  writeFileSync(join(folder, name, "program.mjs"), program)
  const { stdout, stderr } = spawnSync(process.execPath, [join(folder, name, "program.mjs")], {
    encoding: "utf8",
    cwd: root,
  })
  expect(stderr).toBe("")
  return JSON.parse(stdout) as { digest: string; parts: Record<string, string>; classes: object }
}

describe("a replica's build", () => {
  const first = built("first")

  it("has the same digest in another folder", () => {
    expect(built("second").digest).toBe(first.digest)
  })

  it("changes with a method, an imported module or imported data, and names the changed part", () => {
    const changed = [
      built("method", { "actors.mjs": FILES["actors.mjs"].replace("cents * rate", "rate * cents") }),
      built("module", { "rules/rate.mjs": `${FILES["rules/rate.mjs"]} * 2` }),
      built("data", { "rules/fees.json": `{ "rate": 2 }` }),
    ]
    expect(new Set([first, ...changed].map(({ digest }) => digest)).size).toBe(4)
    const names = changed.map(({ parts }) =>
      Object.keys(parts).filter((name) => parts[name] !== first.parts[name] && name !== "earlier code"),
    )
    expect(names).toEqual([
      ["bank/Account.deposit", "module actors.mjs"],
      ["module rate.mjs"],
      ["module fees.json"],
    ])
  })

  it("covers a class file with a sourceURL comment, which the earlier versions' digests still leave out", () => {
    const [before, after] = ["1", "2"].map((rate) =>
      built(`renamed-${rate}`, {
        "actors.mjs": `${FILES["actors.mjs"]}\n//# sourceURL=webpack://bank/actors.js`,
        "rules/fees.json": `{ "rate": ${rate} }`,
      }),
    )
    expect(after?.digest).not.toBe(before?.digest)
    expect(after?.parts).toHaveProperty(["module actors.mjs"])
    expect(after?.parts["earlier code"]).toBe(before?.parts["earlier code"])
  })

  it("names the engine and the fields of each class", () => {
    expect(first.parts).toMatchObject({ Node: process.versions.node, determinism: "guarded" })
    expect(first.classes).toEqual({ "bank/Account": { version: 1, fields: ["cents"] } })
  })
})

describe("the file of a class", () => {
  it.each([
    ["is known without the debugger if it applies the decorator", "class Account {}", false],
    ["is found by the debugger if another applies it", 'import { Account } from "./bank.mjs"', true],
  ])("%s", (_, declaration, needsDebugger) => {
    const cwd = mkdtempSync(join(folder, "located-"))
    writeFileSync(join(cwd, "bank.mjs"), "export class Account {}")
    writeFileSync(
      join(cwd, "actors.mjs"),
      `import { Replicated } from "@lockstep/actor"\n${declaration}\nReplicated({})(Account)\nexport { Account }`,
    )
    const dependenciesAfter = (preparation: string): string => {
      const program = `
        import { Session } from "node:inspector"
        import util from "node:util"
        import { dependenciesOfClasses } from "${root}framework/runtime/dist/build/modules.js"
        const { post } = Session.prototype
        Session.prototype.post = function (method, ...rest) {
          if (method === "Debugger.enable") console.log("debugger")
          post.call(this, method, ...rest)
        }
        ${preparation}
        console.log(dependenciesOfClasses([(await import("./actors.mjs")).Account])(6))`
      return spawnSync(process.execPath, ["--input-type=module", "-e", program], { cwd }).stdout.toString()
    }
    const found = dependenciesAfter("")
    expect(found).toContain(needsDebugger ? "bank.mjs" : "actors.mjs")
    expect(dependenciesAfter("delete util.getCallSites")).toBe(needsDebugger ? found : `debugger\n${found}`)
  })
})
