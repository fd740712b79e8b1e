import { existsSync, statSync } from "node:fs"
import { relative, resolve } from "node:path"
import { Failure } from "@lockstep/operator/text"

const MANIFEST = "lockstep.yaml"
const USUAL_PATHS = ["actors", "src/actors", "actors/index", "src/actors/index"].flatMap((name) =>
  ["ts", "mts", "cts", "js", "mjs", "cjs"].map((extension) => `${name}.${extension}`),
)

/** Returns the path of the actors module: the `given` one, the manifest's, or a usual one. */
export async function findActorsModule(given: string | undefined): Promise<string> {
  const named = given ?? (await readManifestModule())
  const file = (named === undefined ? USUAL_PATHS : [named]).find(isFile)
  if (file !== undefined) return file
  if (named === undefined)
    throw new Failure(
      "usage",
      `no actors module was found: this folder has no ${MANIFEST}, actors.ts or src/actors.ts.`,
      "name the module, as in `lockstep dev lib/actors.ts`, or create a project with `lockstep init`",
    )
  throw new Failure(
    "usage",
    `file ${named}${given === undefined ? `, which ${MANIFEST} names,` : ""} does not exist.`,
    "create a module that exports `actors` (docs/guides/dev.md)",
  )
}

async function readManifestModule(): Promise<string | undefined> {
  if (!existsSync(MANIFEST)) return undefined
  const { readManifest } = await import("../manifest/read.ts")
  const { folder, actors } = readManifest(MANIFEST)
  return relative(".", resolve(folder, actors))
}

function isFile(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isFile() === true
}
