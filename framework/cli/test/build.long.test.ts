import { execFile } from "node:child_process"
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { promisify } from "node:util"
import { expect, it } from "vitest"
import { readFiles } from "../src/bundle/file-set.ts"
import { RELEASE_PATHS } from "../src/bundle/release.ts"
import { Project } from "./program.ts"
import { writeManifest } from "./supervisor.ts"

const REPOSITORY = join(import.meta.dirname, "../../..")

const TYPESCRIPT = `import { type ActorContext, Command, Replicated, stateMachine } from "lockstep"
import { Counter as Other } from "./other.js"
import rates from "./rates.json"
import { fee } from "fees"
@Replicated({ name: "Counter", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
export class Counter {
  count = 0
  @Command() add(amount: number, _context?: ActorContext): number {
    return (this.count += amount * rates.euro + fee + new Other().extra)
  }
}
export const actors = [Counter]
`
const FILES = {
  "src/actors.ts": TYPESCRIPT,
  "src/other.ts": "export class Counter { extra: number = 100 }",
  "src/rates.json": '{ "euro": 2 }',
  "src/node_modules/fees/package.json": '{ "name": "fees", "version": "1.0.0" }',
  "src/node_modules/fees/index.js": "exports.fee = 10",
}

async function projectWith(files: Record<string, string>, settings: object = {}): Promise<Project> {
  const project = new Project({ ...FILES, ...files })
  await writeManifest(project, { actors: "src/actors.ts", ...settings })
  return project
}

async function build(project: Project): Promise<{ id: string; folder: string }> {
  const { code, stdout, stderr } = await project.run("build")
  expect({ code, stderr }).toMatchObject({ code: 0, stderr: expect.stringMatching(/^The release is in/) })
  return { id: stdout.trim(), folder: project.path(`.lockstep/releases/${stdout.trim()}`) }
}

/** Runs `args` with Node in a copy of the release, far from any installed package. Returns stdout. */
async function runElsewhere(folder: string, ...args: ReadonlyArray<string>): Promise<string> {
  const cwd = mkdtempSync(join(tmpdir(), "lockstep-host-"))
  try {
    cpSync(folder, cwd, { recursive: true })
    return (await promisify(execFile)(process.execPath, args, { cwd, env: {} })).stdout.trim()
  } finally {
    rmSync(cwd, { recursive: true })
  }
}

function evaluate(folder: string, expression: string): Promise<string> {
  const program = `import * as all from "./actors.js"; const [Class] = all.actors; console.log(${expression})`
  return runElsewhere(folder, "--input-type=module", "-e", program)
}

it("builds TypeScript into a release that needs only Node, and is the same in any folder", async () => {
  using here = await projectWith({})
  using there = await projectWith({ "src/actors.ts": TYPESCRIPT.replaceAll("\n", "\r\n") })
  const { id, folder } = await build(here)
  expect((await build(there)).id).toBe(id)
  expect(await evaluate(folder, "Class.name, Class.prototype.add.name, new Class().add(1)")).toBe(
    "Counter add 112",
  )
  expect(await runElsewhere(folder, RELEASE_PATHS.cliProgram, "--version")).toMatch(/\d\.\d/)
  const naming = [...readFiles(folder)].filter(
    ([, bytes]) => bytes.includes(here.folder) || bytes.includes(REPOSITORY),
  )
  expect(naming.map(([path]) => path)).toEqual([])

  there.write("src/node_modules/fees/index.js", "exports.fee = 11") // its version stays the same
  expect((await build(there)).id).not.toBe(id)
  // A damaged release is written again.
  here.write(`.lockstep/releases/${id}/actors.js`, "")
  expect(await evaluate((await build(here)).folder, "Class.name")).toBe("Counter")
})

it("keeps the classes of a release with another version of Lockstep, byte for byte", async () => {
  using project = await projectWith({})
  const { id, folder } = await build(project)
  await writeManifest(project, { actors: `.lockstep/releases/${id}/actors.js` })
  expect((await build(project)).id).toBe(id)

  const module = `${readFileSync(join(folder, "actors.js"), "utf8")}\n// as another bundler wrote it`
  const lockstep = "node_modules/lockstep/package.json"
  const installed = JSON.parse(readFileSync(join(folder, lockstep), "utf8"))
  project.write(`.lockstep/releases/${id}/actors.js`, module)
  project.write(`.lockstep/releases/${id}/${lockstep}`, JSON.stringify({ ...installed, version: "0.2.0" }))
  const next = await build(project)
  expect(readFileSync(join(next.folder, "actors.js"), "utf8")).toBe(module)
  expect(JSON.parse(readFileSync(join(next.folder, lockstep), "utf8"))).toEqual(installed)
  expect(await evaluate(next.folder, "new Class().add(1)")).toBe("112")
  expect(await project.run("upgrade", "--release", id)).toMatchObject({
    code: 3,
    stderr: expect.stringContaining("runs Lockstep 0.2.0"),
  })
})

it("copies a package that reads its own files, with the versions that it depends on", async () => {
  using project = await projectWith({
    "src/node_modules/fees/package.json": '{ "name": "fees", "dependencies": { "left": "1", "unit": "2" } }',
    "src/node_modules/fees/index.js":
      'exports.fee = Number(require("fs").readFileSync(__dirname + "/fee.txt")) + require("left") + require("unit")',
    "src/node_modules/fees/fee.txt": "1000",
    "src/node_modules/fees/node_modules/unit/package.json": "{}",
    "src/node_modules/fees/node_modules/unit/index.js": "module.exports = 20000",
    "src/node_modules/left/package.json": '{ "dependencies": { "unit": "1" } }',
    "src/node_modules/left/index.js": 'module.exports = require("unit")',
    "src/node_modules/unit/package.json": "{}",
    "src/node_modules/unit/index.js": "module.exports = 300000",
  })
  const before = await build(project)
  expect(await evaluate(before.folder, "new Class().add(1)")).toBe("321102")
  // Replicas hash only actors.js.
  project.write("src/node_modules/fees/fee.txt", "2000")
  const after = await build(project)
  expect(readFileSync(join(after.folder, "actors.js"))).not.toEqual(
    readFileSync(join(before.folder, "actors.js")),
  )
})

it("carries lockstep/admin", async () => {
  using project = await projectWith({
    "src/actors.ts": `${TYPESCRIPT}export { changeRuns } from "lockstep/admin"`,
  })
  const { folder } = await build(project)
  expect(await evaluate(folder, 'all.changeRuns === (await import("lockstep/admin")).changeRuns')).toBe(
    "true",
  )
})

it("carries a native addon, Yjs and Effect", async () => {
  using project = await projectWith({
    "src/actors.ts": `${TYPESCRIPT}
import { parseSync } from "rolldown/utils"
import * as Y from "yjs"
export * as fields from "lockstep/yjs"
export * as layers from "lockstep/effect"
import { Effect } from "effect"
export const result = [parseSync("a.js", "1").errors.length, new Y.Doc().getText().length, Effect.runSync(Effect.succeed(7))]`,
  })
  const { folder } = await build(project)
  expect(await evaluate(folder, "all.result.join()")).toBe("0,0,7")
  expect(JSON.parse(readFileSync(join(folder, "release.json"), "utf8")).platform).toBe(
    `${process.platform}-${process.arch}`,
  )
})

it.each([
  ['import "./missing.js"', /actors\.ts imports "\.\/missing\.js", which cannot be found/],
  [
    "export const load = (name: string) => import(name)",
    /actors\.ts loads a module whose name .*import\(name\)/,
  ],
  [
    'export const file = new URL("./rates.json", import.meta.url)',
    /actors\.ts reads \.\/rates\.json by its path/,
  ],
  [
    'import { readFileSync } from "node:fs"; readFileSync("src/rates.json")',
    /cannot be loaded from a release: .*src\/rates\.json/,
  ],
])("refuses by name what a release cannot hold: %s", async (line, problem) => {
  using project = await projectWith({ "src/actors.ts": `${TYPESCRIPT}${line}` })
  expect(await project.run("build")).toMatchObject({
    code: 2,
    stdout: "",
    stderr: expect.stringMatching(problem),
  })
})

it("bundles the OpenTelemetry SDK for `telemetry`, and refuses `telemetry` without it", async () => {
  using project = await projectWith({}, { telemetry: "http://localhost:4318" })
  const { folder } = await build(project)
  const sdk = [...readFiles(folder)].filter(([, bytes]) => bytes.includes("NodeSDK = class"))
  expect(sdk).toHaveLength(1)

  // An installation without the SDK: the release's own copy of Lockstep, with the bundler added.
  using bare = await projectWith({}, { telemetry: "http://localhost:4318" })
  cpSync(join(folder, "node_modules"), bare.path("tool/node_modules"), { recursive: true })
  symlinkSync(join(REPOSITORY, "node_modules/rolldown"), bare.path("tool/node_modules/rolldown"))
  rmSync(bare.path("node_modules"), { recursive: true })
  mkdirSync(bare.path("node_modules"))
  const run = promisify(execFile)(
    process.execPath,
    [bare.path(`tool/${RELEASE_PATHS.cliProgram}`), "build"],
    { cwd: bare.folder },
  )
  await expect(run).rejects.toMatchObject({
    code: 3,
    stderr: expect.stringContaining("npm install @opentelemetry/sdk-node"),
  })
})

it("renders only variables with which a replica starts from its release", async () => {
  using project = await projectWith({ "agent.cjs": "", "keys/OTEL_TRACES_EXPORTER.secret": "console" })
  await project.run("keys")
  const render = async (settings: object) => {
    await writeManifest(project, { actors: "src/actors.ts", ...settings })
    return project.run("render", "systemd")
  }
  for (const [env, problem] of [
    [{ LOCKSTEP_ACTOR_BYTES_MAX: "256MB" }, /cannot start.*LOCKSTEP_ACTOR_BYTES_MAX.*256MB/],
    [{ NODE_OPTIONS: "--max-old-space=4096" }, /cannot start.*--max-old-space/],
    [{ NODE_OPTIONS: "--import zod" }, /cannot start.*'zod'/],
    [{ NODE_OPTIONS: "--require ./agent.cjs" }, /cannot start.*agent\.cjs/],
  ] as const)
    expect
      .soft(await render({ env }))
      .toEqual({ code: 2, stdout: "", stderr: expect.stringMatching(problem) })
  expect.soft(await render({ env: { NODE_OPTIONS: "--require=/opt/absent/agent.cjs" } })).toMatchObject({
    code: 0,
    stderr: expect.stringMatching(/^Warning: .*\/opt\/absent\/agent\.cjs/),
  })
  expect((await render({ env: { OTEL_TRACES_EXPORTER: "zipkn" } })).stderr).toMatch(/^Warning: .*zipkn/)
  for (const settings of [
    { env: { OTEL_TRACES_EXPORTER: "console" } },
    { secrets: ["OTEL_TRACES_EXPORTER"] },
  ]) {
    expect(await render(settings)).toMatchObject({ code: 0 })
    const files = readFiles((await build(project)).folder)
    expect([...files.values()].some((bytes) => bytes.includes("NodeSDK = class"))).toBe(true)
  }
})
