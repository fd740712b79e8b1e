import { execFileSync } from "node:child_process"
import { existsSync, globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { createRequire } from "node:module"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { findServerBinary } from "@lockstep/nats"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { root } from "../source.ts"

// The package as a stranger has it: made into a tarball, and installed in an empty folder that is nowhere near the sources.
const folder = mkdtempSync(join(tmpdir(), "lockstep-install-"))
const installed = join(folder, "node_modules/lockstep")

interface Manifest {
  readonly exports: Readonly<Record<string, string | Readonly<Record<string, string>>>>
  readonly dependencies: Readonly<Record<string, string>>
  readonly peerDependencies: Readonly<Record<string, string>>
  readonly devDependencies: Readonly<Record<string, string>>
}
const manifest: Manifest = JSON.parse(readFileSync(join(root, "package.json"), "utf8"))

function run(cwd: string, program: string, ...args: ReadonlyArray<string>): string {
  const env = { ...process.env, NATS_SERVER: findServerBinary() }
  return execFileSync(program, args, { cwd, env, encoding: "utf8", timeout: 120_000 })
}

beforeAll(() => {
  run(root, "npm", "pack", "--silent", "--pack-destination", folder)
  const [tarball = "there is none"] = globSync("*.tgz", { cwd: folder })
  run(folder, "npm", "init", "-y")
  const types = `@types/node@${manifest.devDependencies["@types/node"]}`
  run(folder, "npm", "install", "--prefer-offline", "--no-audit", `./${tarball}`, types)
}, 120_000)
afterAll(() => rmSync(folder, { recursive: true, force: true }))

describe("the installed package", () => {
  it("runs the README's example, which TypeScript accepts", () => {
    const readme = readFileSync(join(installed, "README.md"), "utf8")
    const block = (language: string): string =>
      new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\`$`, "ms").exec(readme)?.[1] ?? ""
    writeFileSync(join(folder, "counter.mts"), block("ts"))
    writeFileSync(join(folder, "tsconfig.json"), block("json"))
    const compiler = createRequire(import.meta.url).resolve("typescript/package.json")
    run(folder, process.execPath, join(dirname(compiler), "bin/tsc"), "--skipLibCheck", "false")
    expect(run(folder, process.execPath, "counter.mjs")).toBe(block("text"))
  })

  it("can be required, and gives what an import gives", () => {
    const doors = Object.keys(manifest.exports).flatMap((path) =>
      /\.json$|\.conf$|\*|effect|yjs/.test(path) ? [] : [`lockstep${path.slice(1)}`],
    )
    const program = `(async () => {
      for (const door of ${JSON.stringify(doors)})
        console.log(door, Object.keys(require(door)).length > 0 && require(door) === (await import(door)))
    })()`
    const printed = run(folder, process.execPath, "--no-warnings", "-e", program)
    expect(printed).toBe(doors.map((door) => `${door} true\n`).join(""))
  })

  it("imports exactly what package.json declares", () => {
    const files = globSync("dist/**/*.{js,ts,mts}", { cwd: installed })
    const imports: ReadonlyArray<string> = files.flatMap((file) =>
      [
        ...readFileSync(join(installed, file), "utf8").matchAll(
          /(?:^(?:import|export)\b[^"';=]*\bfrom |^import |\bimport\()"((?:@[^/"]+\/)?[^./"][^/":]*)[^"]*"/gm,
        ),
      ].map(([, name = ""]) => name),
    )
    const declared = Object.keys({ ...manifest.dependencies, ...manifest.peerDependencies })
    const found = new Set(imports.filter((name) => name !== "node"))
    expect([...found].toSorted()).toEqual(declared.toSorted())
  })

  it("has each file that it names, and the sources that its declarations lead to", () => {
    const named = Object.values(manifest.exports).flatMap((target) =>
      typeof target === "string" ? [target.replace("*", "lockstep.json")] : Object.values(target),
    )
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
