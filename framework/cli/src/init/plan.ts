import type { OwnManifest } from "./own-package.ts"
import { PackageJson } from "./package-json.ts"
import * as templates from "./templates.ts"

/** The folder that `lockstep init` works in, and the package that runs the command. */
export interface InitTarget {
  /** The folder's name. */
  readonly name: string
  /** Returns the text of a file in the folder, or undefined if there is none. */
  readonly read: (path: string) => string | undefined
  readonly lockstep: Pick<OwnManifest, "version" | "devDependencies">
}

/** The changes that `lockstep init` makes, and the text that it prints. */
export interface InitPlan {
  /** The files to create, by path. None of them exists. */
  readonly files: ReadonlyMap<string, string>
  /** The files that exist already. */
  readonly kept: ReadonlyArray<string>
  /** The new text of an existing package.json. Undefined if it lacks nothing. */
  readonly packageJson: { readonly text: string; readonly added: ReadonlyArray<string> } | undefined
  /** The path for a copy of Lockstep. Undefined if the project depends on Lockstep already. */
  readonly tarball: string | undefined
  /** Changes to existing files that the user must make. */
  readonly advice: ReadonlyArray<string>
  /** The commands up to the start of `lockstep dev`. */
  readonly steps: ReadonlyArray<string>
  /** The commands that call the example class. */
  readonly calls: ReadonlyArray<string>
}

const ACTORS_FILE = "src/actors.ts"
const CALLER_FILE = "src/call.ts"

/** Decides what a project lacks. A project with classes of its own gets no example. */
export function planProject({ name: folderName, read, lockstep }: InitTarget): InitPlan {
  const name = projectNameOf(folderName)
  const existing = read("package.json")
  const project = new PackageJson(existing ?? templates.packageJsonOf(name))
  const tarball = project.dependsOn("lockstep") ? undefined : `vendor/lockstep-${lockstep.version}.tgz`
  if (tarball !== undefined) project.addDependency("dependencies", "lockstep", `file:${tarball}`)
  const dev = project.findScript(/\blockstep dev\b/) ?? project.addScript("dev", templates.DEV_SCRIPT)
  const actors = [ACTORS_FILE, "actors.ts"].find((path) => read(path) !== undefined)
  const hasClasses =
    actors === undefined
      ? read("lockstep.yaml") !== undefined
      : actors !== ACTORS_FILE || read(actors) !== templates.ACTORS
  const example = hasClasses ? undefined : addExample(project, lockstep.devDependencies)
  const wanted = new Map([
    ...(example?.files ?? []),
    ["lockstep.yaml", templates.manifestOf({ group: name, actors: actors ?? ACTORS_FILE })],
    ["tsconfig.json", templates.tsconfigOf(actors ?? ACTORS_FILE)],
    [".gitignore", templates.GITIGNORE],
    ...(existing === undefined ? [["package.json", project.text] as const] : []),
  ])
  const hasKnownPorts = project.findScript(new RegExp(`^${templates.DEV_SCRIPT}$`)) === dev
  return {
    files: new Map([...wanted].filter(([path]) => read(path) === undefined)),
    kept: [...wanted.keys()].filter((path) => read(path) !== undefined),
    packageJson: existing !== undefined && project.added.length > 0 ? project : undefined,
    tarball,
    advice: adviceOn(read("tsconfig.json")),
    steps: [`${packageManagerOf(read)} install`, ...(example ? [example.test] : []), `npm run ${dev}`],
    calls: example && hasKnownPorts ? [example.call, templates.curlOf(process.platform)] : [],
  }
}

/** Adds the example's packages and scripts. Returns its files, and the commands that test and call it. */
function addExample(
  project: PackageJson,
  versions: OwnManifest["devDependencies"],
): { readonly files: ReadonlyMap<string, string>; readonly test: string; readonly call: string } {
  project.addDependency("dependencies", "zod", `^${versions["zod"]}`)
  project.addDependency("devDependencies", "@types/node", `^${versions["@types/node"]}`)
  project.addDependency("devDependencies", "tsx", "^4.20.0")
  project.addDependency("devDependencies", "typescript", `^${versions["typescript"]}`)
  const runner = (["vitest", "jest"] as const).find((one) => project.dependsOn(one)) ?? "node:test"
  // NestJS runs only *.spec.ts. Jest cannot find a TypeScript file by the name of its output.
  const testFile = runner === "jest" ? "src/actors.spec.ts" : "src/actors.test.ts"
  const specifier = project.isModule ? "./actors.js" : "./actors"
  const call = project.addScript("call", `tsx ${CALLER_FILE}`)
  const test =
    runner === "node:test"
      ? project.addScript("test", 'tsx --test "src/**/*.test.ts"')
      : (project.findScript(new RegExp(`\\b${runner}\\b`)) ?? project.addScript("test", runner))
  if (project.findScript(/\btsc\b/) === undefined) project.addScript("typecheck", "tsc --noEmit")
  return {
    files: new Map([
      [ACTORS_FILE, templates.ACTORS],
      [CALLER_FILE, templates.callerOf(specifier)],
      [testFile, templates.testOf(runner, specifier)],
    ]),
    test: test === "test" ? "npm test" : `npm run ${test}`,
    call: `npm run ${call}`,
  }
}

/** Returns a name that is valid for a package and for a group. */
function projectNameOf(folderName: string): string {
  const words =
    folderName
      .normalize("NFKD")
      .replaceAll(/\p{M}/gu, "")
      .toLowerCase()
      .match(/[a-z\d]+/g) ?? []
  const name = words.join("-").slice(0, 32) || "app"
  return name === "lockstep" ? "lockstep-app" : name // the package would import itself
}

function packageManagerOf(read: InitTarget["read"]): string {
  return read("pnpm-lock.yaml") !== undefined ? "pnpm" : read("yarn.lock") !== undefined ? "yarn" : "npm"
}

function adviceOn(tsconfig: string | undefined): ReadonlyArray<string> {
  if (tsconfig === undefined) return []
  const settings = tsconfig.replaceAll(/"(?:[^"\\]|\\.)*"|\/\/.*|\/\*[^]*?\*\//g, (match) =>
    match.startsWith('"') ? match : "",
  )
  const unless = /"extends"/.test(settings) ? ", unless the file that it extends does" : ""
  const compilesDecorators = /"experimentalDecorators"\s*:\s*true|"target"\s*:\s*"es20\d\d"/i.test(settings)
  return [
    ...(compilesDecorators
      ? []
      : [`tsconfig.json: set "experimentalDecorators": true${unless}. Node cannot run decorators itself.`]),
    ...(/"types"\s*:\s*\[(?![^\]]*"node")/.test(settings) ? ['tsconfig.json: add "node" to "types".'] : []),
  ]
}
