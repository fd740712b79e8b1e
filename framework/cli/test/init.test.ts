import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { runInit } from "../src/init/init.ts"
import { findOwnPackage } from "../src/init/own-package.ts"
import { type InitPlan, planProject } from "../src/init/plan.ts"
import { readManifest } from "../src/manifest/read.ts"

const lockstep = findOwnPackage().manifest

function plan(files: Record<string, string>, name = "shop"): InitPlan {
  return planProject({ name, read: (path) => files[path], lockstep })
}

function temporaryFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-init-"))
  const write = vi.spyOn(process.stdout, "write").mockReturnValue(true)
  onTestFinished(() => {
    write.mockRestore()
    rmSync(folder, { recursive: true })
  })
  return folder
}

describe("the plan of lockstep init", () => {
  it("makes a new project depend on a copy of this package, and never on a registry's", () => {
    const { files, tarball } = plan({})
    expect(tarball).toBe(`vendor/lockstep-${lockstep.version}.tgz`)
    expect(JSON.parse(files.get("package.json") ?? "").dependencies.lockstep).toBe(`file:${tarball}`)
  })

  it("changes nothing the second time, and prints the same commands", () => {
    const first = plan({})
    const { steps, calls } = first
    const expected = {
      files: new Map(),
      packageJson: undefined,
      tarball: undefined,
      advice: [],
      steps,
      calls,
    }
    expect(plan(Object.fromEntries(first.files))).toMatchObject(expected)
  })

  it("adds entries to a package.json, and keeps its own entries and its layout", () => {
    const own = {
      scripts: { dev: "vite", test: "mocha" },
      devDependencies: { lockstep: "../l.tgz", zod: "3" },
    }
    const text = `\uFEFF${JSON.stringify(own, undefined, "\t").replaceAll("\n", "\r\n")}`
    const { packageJson, tarball, steps } = plan({ "package.json": text, "pnpm-lock.yaml": "" })
    expect(JSON.parse(packageJson?.text ?? "")).toMatchObject(own)
    expect(packageJson?.text).toMatch(/^\{\r\n\t"scripts"/)
    expect(packageJson?.text).not.toMatch(/"dependencies"|"type"/)
    expect(tarball).toBeUndefined()
    expect(steps).toEqual(["pnpm install", "npm run test:actors", "npm run dev:actors"])
  })

  it.each([
    ["jest", "src/actors.spec.ts", /strict"\nimport \{ createInMemoryClient/],
    ["vitest", "src/actors.test.ts", /import \{ it \} from "vitest"/],
  ])("writes the test for the project's runner, %s", (runner, file, imports) => {
    const own = { scripts: { test: runner }, devDependencies: { [runner]: "*" } }
    const { files, steps } = plan({ "package.json": JSON.stringify(own) })
    expect(files.get(file)).toMatch(imports)
    expect(steps).toContain("npm test")
  })

  it.each(["actors.ts", "src/actors.ts", "lockstep.yaml"])(
    "adds no example beside a project's own %s",
    (file) => {
      const { files, calls } = plan({ [file]: "the user's" })
      expect([...files.keys()].filter((path) => path.endsWith(".ts"))).toEqual([])
      expect(calls).toEqual([])
    },
  )

  it.each([
    ['{ "compilerOptions": { "target": "ES2022" } }', []],
    ['{ "compilerOptions": { "paths": { "@/*": [] }, "experimentalDecorators": true } } /* */', []],
    ['{ // "experimentalDecorators": true\n "target": "esnext" }', ["experimentalDecorators"]],
    ['{ "compilerOptions": { "target": "es2023", "types": [] } }', ['add "node"']],
  ])("says what to change in the tsconfig.json %s", (text, expected) => {
    const { advice, kept } = plan({ "tsconfig.json": text })
    expect(advice).toEqual(expected.map((part) => expect.stringContaining(part)))
    expect(kept).toEqual(["tsconfig.json"])
  })
})

describe("lockstep init", () => {
  it.each([
    ["My Café (2)", "my-cafe-2"],
    ["店", "app"],
    ["x".repeat(40), "x".repeat(32)],
  ])("writes a valid manifest in a folder called %s", (name, group) => {
    const file = join(temporaryFolder(), "lockstep.yaml")
    writeFileSync(file, plan({}, name).files.get("lockstep.yaml") ?? "")
    expect(readManifest(file)).toMatchObject({ group, actors: "src/actors.ts" })
  })

  it("leaves the files that exist", async () => {
    const folder = temporaryFolder()
    writeFileSync(join(folder, "package.json"), '{ "dependencies": { "lockstep": "file:../l.tgz" } }')
    writeFileSync(join(folder, ".gitignore"), "mine")
    await runInit(folder)
    expect(readFileSync(join(folder, ".gitignore"), "utf8")).toBe("mine")
    expect(existsSync(join(folder, "src/actors.ts"))).toBe(true)
  })

  it("refuses a damaged package.json, and a file in place of the folder, before it writes", async () => {
    const folder = temporaryFolder()
    writeFileSync(join(folder, "package.json"), "{ name: shop }")
    await expect(runInit(folder)).rejects.toThrow(/^package.json is not valid: .* Nothing was changed.$/)
    await expect(runInit(join(folder, "package.json"))).rejects.toThrow("is a file")
    expect(readdirSync(folder)).toEqual(["package.json"])
  })
})
