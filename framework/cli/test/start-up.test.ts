import { spawnSync } from "node:child_process"
import * as fs from "node:fs"
import { basename, join } from "node:path"
import { startServer } from "lockstep/develop"
import { ReplicaProcess } from "lockstep/replica"
import { describe, expect, it } from "vitest"
import { PACKAGE, PACKAGE_HOOKS } from "../../../test/package.ts"
import { readFiles } from "../src/bundle/file-set.ts"
import { Project } from "./program.ts"
import { ACTORS, writeManifest } from "./supervisor.ts"

const CACHE = `lockstep-compile-cache-${process.getuid?.()}`

/** Runs `lockstep --version` without a home, and with the project as its temporary folder. Returns stdout. */
function start({ folder }: Project, env: NodeJS.ProcessEnv = {}): string {
  const { status, stdout, stderr } = spawnSync(
    process.execPath,
    [join(PACKAGE, "dist/cli.js"), "--version"],
    {
      cwd: folder,
      env: { HOME: join(folder, "missing"), TMPDIR: folder, ...env },
      encoding: "utf8",
    },
  )
  expect({ status, stderr }).toEqual({ status: 0, stderr: "" })
  return stdout
}

function cachedIn(project: Project, folder = CACHE): ReadonlyArray<string> {
  return fs.globSync("*/*", { cwd: project.path(folder) })
}

it("loads only the parser and core for --version", () => {
  using project = new Project({
    "hooks.js": `import { registerHooks } from "node:module"
      registerHooks({ load: (url, context, next) => (console.log(url), next(url, context)) })`,
  })
  const urls = start(project, { NODE_OPTIONS: "--import ./hooks.js" }).match(/^file:.*\.[mc]?js$/gm) ?? []
  // The bundler numbers chunks that have the same name.
  expect(new Set(urls.map((url) => basename(url).replace(/\d*\.js$/, "")))).toEqual(
    new Set([
      "cli",
      "compile-cache",
      "main",
      "Schema",
      "Fiber",
      "failure",
      "subcommand",
      "core",
      "rolldown-runtime",
    ]),
  )
})

it("a release needs the bundler, which it lacks, only to develop and to build", async () => {
  using project = new Project({ "actors.js": ACTORS })
  await writeManifest(project)
  const { stdout } = await project.run("build")
  const dist = project.path(`.lockstep/releases/${stdout.trim()}/node_modules/lockstep/dist`)
  const files = readFiles(dist)
  const needsBundler = (file: string): boolean => {
    const loaded = new Set([file])
    for (const one of loaded)
      for (const [, id = ""] of String(files.get(one)).matchAll(/^import (?:.* from )?"(.+)";$/gm))
        loaded.add(id.startsWith(".") ? join(one, "..", id) : id)
    return loaded.has("rolldown")
  }
  const names = [...files.keys()].filter(needsBundler).map((file) => basename(file).replace(/\d*\.js$/, ""))
  expect(new Set(names)).toEqual(new Set(["assembly", "dev", "framework"]))
}, 60_000)

describe("the compile cache", () => {
  it("is in a private folder", () => {
    using project = new Project()
    start(project)
    expect(fs.statSync(project.path(CACHE)).mode & 0o777).toBe(0o700)
    expect(cachedIn(project)).not.toEqual([])
  })

  it.each(["NODE_COMPILE_CACHE", "NODE_DISABLE_COMPILE_CACHE"])("is left to Node if %s is set", (name) => {
    using project = new Project()
    start(project, { [name]: "1" })
    expect(fs.existsSync(project.path(CACHE))).toBe(false)
    expect(cachedIn(project, "1").length > 0).toBe(name === "NODE_COMPILE_CACHE")
  })

  it("is off if others can write to its folder", () => {
    using project = new Project()
    fs.mkdirSync(project.path(CACHE))
    fs.chmodSync(project.path(CACHE), 0o770)
    start(project)
    expect(cachedIn(project)).toEqual([])
  })

  it("is off if another user owns its folder", () => {
    const uid = Number(process.getuid?.()) + 1
    using project = new Project({ "user.js": `process.getuid = () => ${uid}` })
    start(project, { NODE_OPTIONS: "--import ./user.js" })
    expect(fs.readdirSync(project.path(`lockstep-compile-cache-${uid}`))).toEqual([])
  })

  it("is off if its folder is a link", () => {
    using project = new Project()
    fs.mkdirSync(project.path("target"), 0o700)
    fs.symlinkSync("target", project.path(CACHE))
    start(project)
    expect(cachedIn(project, "target")).toEqual([])
  })

  it("fails no start if its folder cannot be made", () => {
    using project = new Project()
    expect(start(project, { TMPDIR: project.path("package.json") })).toContain("lockstep")
  })

  it.each([
    [64, true],
    [65, false],
  ])("keeps %i MiB: %s", (mebibytes, isKept) => {
    using project = new Project({ [`${CACHE}/old/entry`]: "" })
    fs.truncateSync(project.path(`${CACHE}/old/entry`), mebibytes * 2 ** 20)
    fs.chmodSync(project.path(CACHE), 0o700)
    fs.utimesSync(project.path(CACHE), 0, 0)
    start(project)
    expect(cachedIn(project).includes("old/entry")).toBe(isKept)
    expect(cachedIn(project).length).toBeGreaterThan(1)
  })

  it("is written by a replica that is killed", { timeout: 60_000 }, async () => {
    using project = new Project()
    await using server = await startServer()
    const module = join(PACKAGE, "services/replica/test/actors.mjs")
    await using replica = new ReplicaProcess(
      { servers: server.url, replica: "r0", createReplicas: "r0", module },
      { TMPDIR: project.folder, NODE_COMPILE_CACHE: "", NODE_OPTIONS: `--import ${PACKAGE_HOOKS}` },
    )
    await replica.start()
    await replica.kill()
    expect(cachedIn(project)).not.toEqual([])
  })
})
