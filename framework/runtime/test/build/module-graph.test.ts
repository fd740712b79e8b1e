import { mkdirSync, mkdtempSync, realpathSync, rmSync, symlinkSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { afterAll, describe, expect, it } from "vitest"
import { type ModuleDependencies, dependenciesOfFiles } from "../../src/build/module-graph.ts"

const root = realpathSync(mkdtempSync(join(tmpdir(), "lockstep-modules-")))
afterAll(() => rmSync(root, { recursive: true }))

type Files = Readonly<Record<string, string>>

/**
 * Writes a project to a new folder and walks it from main.ts. File content that starts with "->" creates a
 * symbolic link.
 */
function walk(...files: ReadonlyArray<Files>): ModuleDependencies {
  const folder = mkdtempSync(join(root, "project-"))
  for (const [name, text] of files.flatMap((some) => Object.entries(some))) {
    const path = join(folder, name)
    mkdirSync(dirname(path), { recursive: true })
    if (text.startsWith("->")) symlinkSync(join(folder, text.slice(2)), path)
    else writeFileSync(path, text)
  }
  return dependenciesOfFiles([join(folder, "main.ts")])
}

function pack(name: string, manifest: object = {}, parent = "node_modules"): Files {
  const json = { name, version: "1.0.0", exports: { import: "./index.js" }, ...manifest }
  return { [`${parent}/${name}/package.json`]: JSON.stringify(json), [`${parent}/${name}/index.js`]: "" }
}

const MAIN = { "main.ts": `import "fees"\n` }

it("gives a bundle the earlier digest of the same classes in a release of 0.2.0", () => {
  const property =
    "c < 3 ? target : desc === null ? desc = Object.getOwnPropertyDescriptor(target, key) : desc"
  const fileOf = (helper: string, amount = 1) =>
    walk({
      "main.ts": `// Bundled by \`lockstep build\`.\nfunction __decorate() {\n${helper}\n}\nexport const fee = ${amount}`,
    }).files.flat()
  const [, before] = fileOf(`\tvar c = arguments.length;\n\tvar r = ${property};\n\tvar d;`)
  const helper = `\tvar c = arguments.length, r = ${property}, d;`
  expect(fileOf(helper)).toEqual(["main.ts", expect.not.stringContaining(String(before)), before])
  expect(fileOf(helper, 2)).not.toContain(before)
})
const FEES = pack("fees", { dependencies: { rates: "*" } })
const namesOf = ({ files }: ModuleDependencies) => files.map(([name]) => name)

describe("the modules of a build", () => {
  it("include transitive dependencies, also circular ones", () => {
    const { packages } = walk(
      MAIN,
      FEES,
      pack("rates", { version: "2.0.0", peerDependencies: { fees: "*" } }),
    )
    expect(Object.fromEntries(packages)).toEqual({ fees: "1.0.0", rates: "2.0.0" })
  })

  it.for(["fees", "rates"])("include an ESM-only workspace package that is reached through %s", (name) => {
    const workspace = { ...pack("rates", {}, "packages"), "node_modules/rates": "->packages/rates" }
    const withRate = (rate: number) =>
      walk(FEES, workspace, {
        "main.ts": `import "${name}"`,
        "packages/rates/index.js": `export default ${rate}`,
      })
    expect(withRate(1)).toEqual(withRate(1))
    expect(withRate(1).files).not.toEqual(withRate(2).files)
  })

  it("differ if two importers swap their versions of a package", () => {
    const withVersions = (outer: string, inner: string) =>
      walk(
        { "main.ts": `import "fees"; import "rates"` },
        FEES,
        pack("rates", { version: outer }),
        pack("rates", { version: inner }, "node_modules/fees/node_modules"),
      )
    expect(withVersions("1.0.0", "2.0.0").packages).not.toEqual(withVersions("2.0.0", "1.0.0").packages)
  })

  it("do not depend on the platform or on the layout of node_modules", () => {
    const fees = { dependencies: { rates: "*" }, optionalDependencies: { linux: "*", win32: "*" } }
    const store = "node_modules/.pnpm/fees@1.0.0/node_modules"
    const flat = walk(MAIN, pack("fees", fees), pack("rates"), pack("linux", { os: ["linux"] }))
    const linked = walk(
      { "main.ts": `import "fees"\r\n`, "node_modules/fees": `->${store}/fees` },
      pack("fees", fees, store),
      pack("rates", {}, store),
      pack("win32", { os: ["win32"] }, store),
    )
    expect(linked).toEqual(flat)
  })

  it("follow every form of import, and ignore types, comments and strings", () => {
    const found = walk(Object.fromEntries(["a", "b", "c", "d", "e"].map((name) => [`${name}.ts`, ""])), {
      "package.json": JSON.stringify({ imports: { "#c": { import: "./a.ts", require: "./c.ts" } } }),
      "tsconfig.json": JSON.stringify({ compilerOptions: { paths: { "@/*": ["./*"] } } }),
      "main.ts": `export * from "./a.js"; await import(\`./b.ts?fresh\`); require("#c"); import "@/d"
        import e = require("./e"); import type { T } from "types"; const text = 'from "text"' // import "comment"`,
    })
    expect(found.warnings).toEqual([])
    expect(namesOf(found)).toEqual(["main.ts", "a.ts", "b.ts", "c.ts", "d.ts", "e.ts"])
  })

  it("report everything that cannot be followed", () => {
    const main = `await import(name); await import("optional").catch(() => {}); import "fees"; import "./odd.js"`
    expect(walk(FEES, { "main.ts": main, "odd.js": "let = = 1" }).warnings).toEqual([
      expect.stringContaining("main.ts loads a module whose name is only known at run time: import(name)"),
      expect.stringContaining('main.ts imports "optional", which cannot be resolved'),
      expect.stringContaining('package.json depends on "rates", which cannot be resolved'),
      expect.stringContaining("odd.js cannot be parsed"),
    ])
  })
})
