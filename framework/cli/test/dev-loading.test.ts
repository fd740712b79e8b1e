import { execFile } from "node:child_process"
import { symlinkSync } from "node:fs"
import { promisify } from "node:util"
import { expect, it } from "vitest"
import { bundleApplication } from "../src/bundle/application.ts"
import { writeFiles } from "../src/bundle/file-set.ts"
import { splitInspectFlags } from "../src/dev/command.ts"
import { EnvFiles } from "../src/dev/environment.ts"
import { SourceBundler } from "../src/dev/sources.ts"
import { Project } from "./program.ts"

const BUNDLE = ".lockstep/actors/actors.mjs"

/** Returns the `actors` export of a bundle, as Node evaluates it. The projects here export plain values. */
async function evaluate(project: Project, bundle: string): Promise<unknown> {
  const program = `console.log(JSON.stringify((await import("./${bundle}")).actors))`
  const { stdout } = await promisify(execFile)(process.execPath, ["-e", program], { cwd: project.folder })
  return JSON.parse(stdout)
}

async function loadAsDev(project: Project, file = "actors.ts"): Promise<unknown> {
  project.write(BUNDLE, await new SourceBundler(project.path(file)).compile(project.path(BUNDLE)))
  return evaluate(project, BUNDLE)
}

async function loadAsBuild(project: Project, file = "actors.ts"): Promise<unknown> {
  writeFiles(project.path("release"), (await bundleApplication(project.path(file))).files)
  return evaluate(project, "release/actors.js")
}

function manifest(name: string, main: string): string {
  return JSON.stringify({ name, version: "1.0.0", type: "module", exports: main })
}

it("dev and build load a workspace with unhoisted packages, inherited path aliases and enums", async () => {
  using project = new Project({
    "tsconfig.base.json": '{ "compilerOptions": { "paths": { "@/*": ["./app/lib/*"] } } } // a comment',
    "money/package.json": manifest("money", "./index.ts"),
    "money/index.ts": 'export { rate } from "rates"; export { unit } from "units"',
    "money/node_modules/rates/package.json": manifest("rates", "./index.js"),
    "money/node_modules/rates/index.js": "export const rate = 19",
    "money/node_modules/units/package.json": manifest("units", "./index.ts"),
    "money/node_modules/units/index.ts": 'export const unit: string = "EUR"',
    "app/node_modules/rates/package.json": manifest("rates", "./index.js"),
    "app/node_modules/rates/index.js": "export const rate = 7",
    "app/tsconfig.json": '{ "extends": "../tsconfig.base.json" }',
    "app/lib/size.ts": "export enum Size { Small, Large }; export const enum Kind { Box = 5 }",
    "app/shop.json": '{ "name": "corner" }',
    "app/actors.ts": `import { rate, unit } from "money"
      import { rate as reduced } from "rates"
      import { Kind, Size } from "@/size.js"
      import shop from "./shop.json" with { type: "json" }
      export const actors = [rate, reduced, unit, Size[1], Kind.Box, shop.name]`,
  })
  symlinkSync(project.path("money"), project.path("app/node_modules/money"), "junction")
  const expected = [19, 7, "EUR", "Large", 5, "corner"]
  expect(await loadAsDev(project, "app/actors.ts")).toEqual(expected)
  expect(await loadAsBuild(project, "app/actors.ts")).toEqual(expected)
})

it("dev finds the files beside a module in every way that Node offers", async () => {
  using project = new Project({
    "a #1/note.txt": "note",
    "a #1/data.json": '"data"',
    "a #1/late.mjs": 'export default "late"',
    "a #1/modern.ts": `#!/usr/bin/env node
      // Größe 🙂
      import { readFileSync } from "node:fs"
      import { createRequire } from "node:module"
      import { dirname, join } from "node:path"
      import { fileURLToPath } from "node:url"
      const __dirname = dirname(fileURLToPath(import.meta.url)), require = createRequire(import.meta.url)
      const { dirname: folder } = import.meta, name = "late"
      const places = [new URL("./note.txt", import.meta.url), join(folder, "note.txt"), join(__dirname, "note.txt"), new URL(import.meta.resolve("./note.txt"))]
      export const modern = [...places.map((place) => readFileSync(place, "utf8")), require("./data.json"), (await import(\`./\${name}.mjs\`)).default]`,
    "a #1/classic.cjs": `const { readFileSync } = require("fs"), name = "./data.json"
      module.exports = [readFileSync(__dirname + "/note.txt", "utf8"), readFileSync(require.resolve("./note.txt"), "utf8"), require(name), require("path").basename(__filename)]`,
    "actors.ts": `import { modern } from "./a #1/modern"; import classic from "./a #1/classic.cjs"
      export const actors = [modern, classic]`,
  })
  expect(await loadAsDev(project)).toEqual([
    ["note", "note", "note", "note", "data", "late"],
    ["note", "note", "data", "classic.cjs"],
  ])
})

it("dev and build load a CommonJS project and its CommonJS packages", async () => {
  using project = new Project({
    "package.json": "{}",
    "app/node_modules/old/package.json": '{ "name": "old" }',
    "app/node_modules/old/index.js":
      'Object.assign(exports, { __esModule: true, default: "main", named: "named" })',
    "app/node_modules/old/part.js": 'module.exports = "part"',
    "app/uses.ts": `import main, { named } from "old"; import part = require("old/part")
      export const uses = [main, named, part]`,
    "app/actors.js": `try { require("optional-package") } catch {}
      module.exports = { actors: [...require("./uses").uses, typeof require("lockstep").Command] }`,
  })
  const expected = ["main", "named", "part", "function"]
  expect(await loadAsDev(project, "app/actors.js")).toEqual(expected)
  expect(await loadAsBuild(project, "app/actors.js")).toEqual(expected)
})

const DECORATED = `const seen: Array<unknown> = []
  const noted = (...args: Array<any>) => void seen.push(args[1]?.kind ?? args.length)
  const doubled = (method: any, context: any) => context.kind && function (this: any) { return 2 * method.call(this) }
  @noted export class Till { @noted get size() { return 1 } @doubled @noted total() { return 21 } }
  export const actors = [...seen, new Till().total()]`

it("dev and build call decorators as the tsconfig.json says", async () => {
  using project = new Project({ "tsconfig.json": "{}", "actors.ts": DECORATED })
  expect(await loadAsDev(project)).toEqual(["getter", "method", "class", 42])
  expect(await loadAsBuild(project)).toEqual(["getter", "method", "class", 42])
  project.write("tsconfig.json", '{ "compilerOptions": { "experimentalDecorators": true } }')
  expect(await loadAsDev(project)).toEqual([3, 3, 1, 21])
})

it.each([
  ["\nclass A { @check size = 1 }", /actors\.ts:2: .*standard decorator @check on this field/],
  ['\n\nimport "left-pad-2"', /actors\.ts:3: cannot find "left-pad-2"/],
])("dev names the line that it cannot compile: %j", async (source, message) => {
  using project = new Project({ "tsconfig.json": "{}", "actors.ts": source })
  await expect(loadAsDev(project)).rejects.toThrow(message)
})

it.each(["utf8", "utf16le"] as const)("dev reads a .env that an editor saved as %s", (encoding) => {
  const lines = [
    "export A=1",
    'B="two\r\nlines" # note',
    "C='a#b'",
    "REAL=file",
    "LOCKSTEP_KEY_FILE=prod.key",
  ]
  using project = new Project({
    ".env": Buffer.from(`\uFEFF${lines.join("\r\n")}\r\n`, encoding),
    more: "A=2",
  })
  const read = (...named: Array<string>) =>
    new EnvFiles(
      named.map((name) => project.path(name)),
      project.folder,
    ).read({ REAL: "" })
  expect(read()).toEqual({ A: "1", B: "two\nlines", C: "a#b" })
  expect(read(".env", "more")).toMatchObject({ A: "2", C: "a#b" })
  expect(() => read("absent")).toThrow("absent (--env-file) does not exist")
})

it.each([
  ["--inspect actors.ts", "--inspect actors.ts"],
  ["--inspect=9230", "--inspect --inspect-port=9230"],
  ["--inspect 9230", "--inspect --inspect-port=9230"],
  ["--inspect-brk=localhost:9230", "--inspect-brk --inspect-port=9230"],
])("dev accepts %s", (given, parsed) => {
  expect(splitInspectFlags(`dev ${given}`.split(" ")).join(" ")).toBe(`dev ${parsed}`)
})
