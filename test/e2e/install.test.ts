import { existsSync, globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { isBuiltin } from "node:module"
import { dirname, join } from "node:path"
import { parseSync } from "rolldown/utils"
import { describe, expect, it } from "vitest"
import { tsconfigOf } from "../../framework/cli/src/init/templates.ts"
import { codeBlocksOf } from "../manual/markdown.ts"
import { type ExportTarget, manifest, run, TSC, useInstallation } from "./installation.ts"

// Optional peer dependencies are left out, so these tests also show that the package works without them.
const folder = useInstallation(["@types/node"])
const installed = join(folder, "node_modules/lockstep")
/** The entry points that need no optional peer dependency. */
const entryPoints = Object.keys(manifest.exports).flatMap((path) =>
  /\.json$|\.conf$|\*|effect|nest|yjs/.test(path) ? [] : [`lockstep${path.slice(1)}`],
)

describe("the installed package", () => {
  it("compiles and runs the README's example with the manual's tsconfig.json", () => {
    const block = (language: string, page = "README.md"): string =>
      codeBlocksOf(readFileSync(join(installed, page), "utf8").split("\n"))
        .flatMap(({ info, lines }) => (info === language ? lines : []))
        .join("\n") + "\n"
    writeFileSync(join(folder, "counter.mts"), block("ts"))
    writeFileSync(join(folder, "tsconfig.json"), block("json", "docs/guides/setup.md"))
    run(folder, process.execPath, TSC, "--skipLibCheck", "false")
    expect(run(folder, process.execPath, "counter.mjs")).toBe(block("text"))
  })

  it("compiles what Node has, such as Temporal, with the tsconfig.json that init writes", () => {
    mkdirSync(join(folder, "app/src"), { recursive: true })
    writeFileSync(join(folder, "app/tsconfig.json"), tsconfigOf("src/actors.ts"))
    const program =
      'export const days = new Map().getOrInsert("due", Temporal.PlainDate.from("2027-01-09"))\n'
    writeFileSync(join(folder, "app/src/actors.ts"), program)
    expect(run(folder, process.execPath, TSC, "-p", "app")).toBe("")
    rmSync(join(folder, "app"), { recursive: true })
  })

  it("returns the same module from require() as from import()", () => {
    const program = `(async () => {
      for (const entryPoint of ${JSON.stringify(entryPoints)})
        console.log(entryPoint, Object.keys(require(entryPoint)).length > 0 && require(entryPoint) === (await import(entryPoint)))
    })()`
    const printed = run(folder, process.execPath, "--no-warnings", "-e", program)
    expect(printed).toBe(entryPoints.map((entryPoint) => `${entryPoint} true\n`).join(""))
  })

  it("has a CommonJS copy with the same exports and errors, for loaders that cannot require an ES module", () => {
    const program = `(async () => {
      const names = (module) => Object.keys(module).sort().join()
      for (const entryPoint of ${JSON.stringify(entryPoints)})
        console.log(entryPoint, names(require(entryPoint)) === names(await import(entryPoint)))
      const [required, imported] = [require("lockstep").ActorError, (await import("lockstep")).ActorError]
      console.log(required !== imported, new required("A") instanceof imported, new imported("A") instanceof required)
    })()`
    const printed = run(folder, process.execPath, "--no-experimental-require-module", "-e", program)
    expect(printed).toBe(
      `${entryPoints.map((entryPoint) => `${entryPoint} true\n`).join("")}true true true\n`,
    )
  })

  it.each(["--experimental-require-module", "--no-experimental-require-module"])(
    "has the operators' names in lockstep/admin only, with %s",
    (flag) => {
      const program = `const admin = require("lockstep/admin")
      console.log(typeof admin.createGroup, Object.keys(admin).filter((name) => name in require("lockstep")))`
      expect(run(folder, process.execPath, "--no-warnings", flag, "-e", program)).toBe("function []\n")
    },
  )

  it("imports exactly the dependencies that package.json declares", () => {
    const found = new Set(
      globSync("dist/**/*.{js,ts,mts}", { cwd: installed })
        .flatMap((file) => importsOf(file, readFileSync(join(installed, file), "utf8")))
        .filter((specifier) => !isBuiltin(specifier))
        .flatMap((specifier) => /^(@[^/]+\/)?[^./][^/]*/.exec(specifier)?.[0] ?? [])
        .filter((name) => name !== "lockstep"), // the gateway's declarations import the package itself
    )
    const declared = Object.keys({ ...manifest.dependencies, ...manifest.peerDependencies })
    expect(found).toEqual(new Set(declared))
  })

  it("contains every exported file, and every source that a declaration map points to", () => {
    const named = filesOf(manifest.exports)
    const sources = globSync("dist/types/**/*.map", { cwd: installed }).flatMap((file) => {
      const map: { readonly sources: ReadonlyArray<string> } = JSON.parse(
        readFileSync(join(installed, file), "utf8"),
      )
      return map.sources.map((source) => join(dirname(file), source))
    })
    expect(sources.length).toBeGreaterThan(100)
    const missing = [...named, ...sources].filter((file) => !existsSync(join(installed, file)))
    expect(missing).toEqual([])
  })
})

function filesOf(target: ExportTarget): ReadonlyArray<string> {
  return typeof target === "string"
    ? [target.replace("*", "lockstep.json")]
    : Object.values(target).flatMap(filesOf)
}

/** Parses programs, because the command holds the text of programs that it writes for users. */
function importsOf(file: string, text: string): ReadonlyArray<string> {
  if (!file.endsWith(".js"))
    return text.match(/(?<=(?:^(?:import|export)\b[^"';=]*\bfrom |^import |\bimport\()")[^"]+/gm) ?? []
  const { staticImports, staticExports, dynamicImports } = parseSync(file, text).module
  return [
    ...staticImports.map(({ moduleRequest }) => moduleRequest.value),
    ...staticExports.flatMap(({ entries }) => entries.flatMap((one) => one.moduleRequest?.value ?? [])),
    ...dynamicImports.flatMap(
      ({ moduleRequest: { start, end } }) => /^"(.+)"$/.exec(text.slice(start, end))?.[1] ?? [],
    ),
  ]
}
