// Two ordinary projects on the packed package: one from NestJS 11's template, and one from `lockstep init`.
import { cpSync, globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { pack } from "./installation.ts"
import { freePorts, shell, start } from "./terminal.ts"

const folder = mkdtempSync(join(tmpdir(), "lockstep-projects-"))
const nest = join(folder, "nest")
const INSTALL = "npm install --prefer-offline --no-audit"

beforeAll(async () => {
  await pack(folder)
  cpSync(join(import.meta.dirname, "nestjs"), nest, { recursive: true })
  await shell(nest, `${INSTALL} ../${globSync("*.tgz", { cwd: folder }).join()}`)
}, 480_000)
afterAll(() => rmSync(folder, { recursive: true, force: true }), 60_000)

describe("a new project", () => {
  it("goes from lockstep init to the first curl with the printed commands", async () => {
    const printed = await shell(folder, "nest/node_modules/.bin/lockstep init 'my shop'")
    const commands = [...printed.matchAll(/^ {2}(.+)$/gm)].map(([, command = ""]) => command)
    const [cd, install, test = "", dev = "", call = "", curl = ""] = commands
    expect([cd, install]).toEqual(["cd 'my shop'", "npm install"])
    const project = join(folder, "my shop")
    await shell(project, INSTALL)
    expect(await shell(project, test)).toMatch(/pass 2\n.*fail 0/)
    await shell(project, "npm run typecheck")

    // The project's fixed ports may be taken on this machine.
    const [servers, gateway] = await freePorts(2)
    const onFreePorts = (text: string): string =>
      text.replaceAll(/\b(4222|8080)\b/g, (port) => String(port === "4222" ? servers : gateway))
    for (const file of ["package.json", "src/call.ts"].map((path) => join(project, path)))
      writeFileSync(file, onFreePorts(readFileSync(file, "utf8")))
    await using running = start(project, dev)
    await expect.poll(running.output, { timeout: 120_000 }).toContain("Ready in")
    expect(await shell(project, call)).toMatch(/(^|\n)1\n$/) // npm may print a banner
    expect(JSON.parse(await shell(project, `${onFreePorts(curl)} --noproxy '*'`))).toBe(6)
  })
})

describe("a NestJS 11 project", () => {
  it("passes its Jest suite, with the test that lockstep init adds", async () => {
    const printed = await shell(nest, "node_modules/.bin/lockstep init")
    expect(printed).toContain("created  src/actors.spec.ts")
    expect(printed).toContain("kept     tsconfig.json")
    const results = JSON.parse(await shell(nest, "npm test --silent -- --runInBand --json"))
    expect(results).toMatchObject({ numPassedTestSuites: 4, numPassedTests: 17, numTotalTests: 17 })
  })

  it("compiles, and then runs with one copy of Lockstep and one of Yjs", async () => {
    await shell(nest, "node_modules/.bin/tsc")
    const program = `const [{ YDoc }, Y] = [require("lockstep/yjs"), require("yjs")]
      const [{ LockstepModule }, { AppModule }] = [require("lockstep/nest"), require("./dist/app.module")]
      import("lockstep/nest").then((nest) => console.log(
        new YDoc().doc instanceof Y.Doc, nest.LockstepModule === LockstepModule, AppModule.name,
        Object.keys(require.cache).some((path) => path.includes("lockstep/dist/cjs"))))`
    writeFileSync(join(nest, "program.js"), program)
    expect(await shell(nest, "node program.js")).toBe("true true AppModule false\n")
  })

  it.each([
    ["node16", "node16"], // the strictest, so it also checks the declarations themselves
    ["bundler", "preserve --skipLibCheck"],
    ["node10", "commonjs --skipLibCheck"],
  ])("finds the types of each entry point with moduleResolution %s", async (resolution, module) => {
    const options = `--noEmit --strict --target es2023 --types node --module ${module}`
    const command = `node_modules/.bin/tsc ${options} --moduleResolution ${resolution} src/entry-points.ts`
    expect(await shell(nest, command)).toBe("")
  })
})
