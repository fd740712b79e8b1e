import { expect, it, vi } from "vitest"
import { generateMissingKeys } from "../src/keys/keys.ts"
import { readManifest } from "../src/manifest/read.ts"
import { render as compose } from "../src/render/compose.ts"
import { writeRenderedFiles } from "../src/render/files.ts"
import { render as kubernetes } from "../src/render/kubernetes.ts"
import { render as systemd } from "../src/render/systemd.ts"
import { readFiles } from "../src/bundle/file-set.ts"
import { Project } from "./program.ts"
import { writeManifest } from "./supervisor.ts"

// While `machine.isWindows` is set, `node:path` is `path.win32`, and `node:fs` maps the drive C: to the root.
const machine = vi.hoisted(() => ({ isWindows: false }))

vi.mock("node:path", async (original) => {
  const path = await original<typeof import("node:path")>()
  const get = (name: "sep") => () => (machine.isWindows ? path.win32 : path.posix)[name]
  const names = Object.keys(path.posix) as Array<"sep"> // any name will do for the compiler
  return Object.defineProperties({}, Object.fromEntries(names.map((name) => [name, { get: get(name) }])))
})

vi.mock("node:fs", async (original) => {
  const local = (path: unknown): unknown =>
    typeof path === "string" && path.startsWith("C:\\") ? path.slice(2).replaceAll("\\", "/") : path
  const fs = await original<typeof import("node:fs")>()
  const mapped = Object.entries(fs)
    .filter(([name]) => name.endsWith("Sync"))
    .map(([name]) => [name, (...args: Array<unknown>) => Reflect.get(fs, name)(...args.map(local))])
  const readdirSync = (path: string, options: { withFileTypes: true }) =>
    fs
      .readdirSync(String(local(path)), options)
      .map((entry) => Object.assign(entry, machine.isWindows && { parentPath: `C:${entry.parentPath}` }))
  return { ...fs, ...Object.fromEntries(mapped), readdirSync }
})

function renderAll(folder: string, root: string): void {
  const [manifestFile, out] = [`${folder}/lockstep.yaml`, `${folder}/out/deploy`].map((path) =>
    machine.isWindows ? `C:${path.replaceAll("/", "\\")}` : path,
  ) as [string, string] // two paths
  const manifest = readManifest(manifestFile)
  const programs = { actorsModule: "", replicaProgram: "", cliProgram: "" }
  const release = {
    id: "0".repeat(16),
    folder: manifestFile.replace("lockstep.yaml", "release"),
    ...programs,
  }
  for (const [target, render] of Object.entries({ systemd, compose, kubernetes }))
    writeRenderedFiles(render(manifest, { out, root, release }), { out, target, manifestFile, group: "bank" })
}

it("Windows renders the same bytes as Linux, and refuses its own paths for the hosts", async () => {
  using project = new Project({ "release/node_modules/lockstep/index.js": "" })
  const host = "bank-nats-0.bank-nats-headless.default.svc"
  await writeManifest(project, {
    log: { copies: 1, servers: [{ name: "n0", host }] },
    replicas: [{ name: "r0", host }],
    kubernetes: { image: "bank" },
    gateway: { hosts: ["g"], callers: ["shop"] },
  })
  await generateMissingKeys(readManifest(project.path("lockstep.yaml")))
  const [{ folder }, out] = [project, project.path("out")]
  renderAll(folder, "/opt/bank")
  const expected = readFiles(out)
  machine.isWindows = true
  try {
    renderAll(folder, "/opt/bank")
    expect(() => renderAll(folder, String.raw`C:\bank`)).toThrow(String.raw`C:\bank is a Windows path`)
  } finally {
    machine.isWindows = false
  }
  expect(expected.size).toBeGreaterThan(30)
  expect(readFiles(out)).toEqual(expected)
})
