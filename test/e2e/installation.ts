import { execFileSync } from "node:child_process"
import { globSync, mkdtempSync, readFileSync, rmSync } from "node:fs"
import { createRequire } from "node:module"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { findServerBinary } from "@lockstep/nats"
import { afterAll, beforeAll } from "vitest"
import { buildPackage } from "../package.ts"
import { root } from "../source.ts"

/** A file, or targets by condition. */
export type ExportTarget = string | { readonly [condition: string]: ExportTarget }

interface Manifest {
  readonly files: ReadonlyArray<string>
  readonly exports: Readonly<Record<string, ExportTarget>>
  readonly dependencies: Readonly<Record<string, string>>
  readonly peerDependencies: Readonly<Record<string, string>>
  readonly devDependencies: Readonly<Record<string, string>>
}

export const manifest: Manifest = JSON.parse(readFileSync(join(root, "package.json"), "utf8"))

const require = createRequire(import.meta.url)

/** Path of the TypeScript compiler's command-line script. */
export const TSC = join(dirname(require.resolve("typescript/package.json")), "bin/tsc")

/** Environment for programs that use the installed package, so that they need not download a nats-server. */
export function userEnvironment(): NodeJS.ProcessEnv {
  return { ...process.env, NATS_SERVER: findServerBinary() }
}

/** Only catches hangs. An installation takes 15 s alone, but minutes while other files run whole clusters. */
const TIMEOUT_MS = 600_000

/** Runs a program and returns its stdout. Throws if the program fails. */
export function run(cwd: string, program: string, ...args: ReadonlyArray<string>): string {
  return execFileSync(program, args, { cwd, env: userEnvironment(), encoding: "utf8", timeout: TIMEOUT_MS })
}

/**
 * Before the calling file's tests, packs the package and installs the tarball into a new project outside the
 * repository, as a user would. `packages` are installed too, at the versions that the repository uses.
 * Returns the project's folder, which is removed after the tests.
 */
export function useInstallation(packages: ReadonlyArray<string>): string {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-install-"))
  beforeAll(async () => {
    await pack(folder)
    const tarballs = globSync("*.tgz", { cwd: folder }).map((tarball) => `./${tarball}`)
    run(folder, "npm", "init", "-y")
    // `npm run` passes on strict-allow-scripts, and the OpenTelemetry SDK's protobufjs has an install script
    run(folder, "npm", "pkg", "set", "--json", "allowScripts.protobufjs=false")
    run(folder, "npm", "install", "--prefer-offline", "--no-audit", ...tarballs, ...packages.map(pinned))
  }, TIMEOUT_MS + 180_000)
  afterAll(() => rmSync(folder, { recursive: true, force: true }), 60_000)
  return folder
}

/** Writes the package's tarball into a folder. */
export async function pack(folder: string): Promise<void> {
  await buildPackage()
  // The scripts would rebuild dist/ while other test files run it.
  run(root, "npm", "pack", "--silent", "--ignore-scripts", "--pack-destination", folder)
}

function pinned(name: string): string {
  const { version }: { readonly version: string } = JSON.parse(
    readFileSync(join(root, "node_modules", name, "package.json"), "utf8"),
  )
  return `${name}@${version}`
}
