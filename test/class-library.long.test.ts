import { spawnSync } from "node:child_process"
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { createRequire } from "node:module"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { afterAll, beforeAll, expect, it } from "vitest"
import { root } from "./source.ts"

// Compiles the classes as users do: against the built declarations, with the settings in
// docs/reference/platforms.md.
const folder = mkdtempSync(join(tmpdir(), "lockstep-typescript-5-"))
const config = {
  compilerOptions: {
    module: "nodenext",
    target: "es2022",
    lib: ["es2022", "esnext.disposable", "dom"], // Effect's declarations need "dom"
    strict: true,
    experimentalDecorators: true,
    emitDecoratorMetadata: true,
    allowImportingTsExtensions: true,
    noEmit: true,
    typeRoots: [join(root, "node_modules/@types")],
    types: ["node"],
  },
  include: [join(root, "test/library")],
}

function run(program: string, ...args: ReadonlyArray<string>) {
  const { status, stdout, stderr } = spawnSync(program, args, { cwd: folder, encoding: "utf8" })
  return { status, said: `${stdout}${stderr}`.trim() }
}

beforeAll(() => {
  writeFileSync(join(folder, "tsconfig.json"), JSON.stringify(config))
  run("npm", "init", "-y")
  expect(run("npm", "install", "--silent", "--prefer-offline", "--no-audit", "typescript@5.9")).toMatchObject(
    {
      status: 0,
    },
  )
}, 120_000)
afterAll(() => rmSync(folder, { recursive: true, force: true }))

it.each([
  ["5.9", join(folder, "package.json")],
  ["7.", import.meta.url],
])("TypeScript %s accepts ten typical classes and their calls", (version, from) => {
  const compiler = join(dirname(createRequire(from).resolve("typescript/package.json")), "bin/tsc")
  expect(run(process.execPath, compiler, "--version").said).toContain(`Version ${version}`)
  expect(run(process.execPath, compiler, "-p", folder)).toEqual({ status: 0, said: "" })
})

it("TypeScript 5.9 accepts the shop's classes without `strict`, which is its default", () => {
  const compilerOptions = { ...config.compilerOptions, lib: ["esnext"], strict: false, skipLibCheck: true }
  const files = [join(root, "samples/07-shop/src/actors.ts")]
  writeFileSync(join(folder, "loose.json"), JSON.stringify({ compilerOptions, files }))
  expect(run(process.execPath, "node_modules/typescript/bin/tsc", "-p", "loose.json")).toEqual({
    status: 0,
    said: "",
  })
})
