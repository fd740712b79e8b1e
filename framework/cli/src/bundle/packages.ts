import { existsSync, readFileSync, realpathSync } from "node:fs"
import { dirname, join } from "node:path"
import { type FileSet, readFiles } from "./file-set.ts"

/** Returns the root folder of the installed package that contains `file`, or undefined for a project's file. */
export function packageFolderOf(file: string): string | undefined {
  return /^.*[\\/]node_modules[\\/](@[^\\/]+[\\/])?[^.\\/][^\\/]*(?=[\\/])/.exec(file)?.[0]
}

/** Returns the name under which the package in `folder` is installed. */
export function packageNameOf(folder: string): string {
  return folder.replace(/^.*[\\/]node_modules[\\/]/, "").replace("\\", "/")
}

/** Returns the real folder of the package `name`, as code in the folder `from` finds it. */
export function findPackage(name: string, from: string): string | undefined {
  const folder = join(from, "node_modules", name)
  if (existsSync(join(folder, "package.json"))) return realpathSync(folder)
  return dirname(from) === from ? undefined : findPackage(name, dirname(from))
}

/** Files of a package that no program loads: other packages, source maps, types, texts and compiler output. */
const UNUSED_FILES =
  /(^|\/)(node_modules|obj\.target|\.deps)\/|\.(map|d\.[mc]?ts|o|mk)$|(^|\/)(readme|changelog)\.md$|^build\/(Makefile|config\.gypi)$/i

/**
 * Returns a `node_modules` folder with the packages `roots` (folders by name) and all that they depend on.
 * Each package finds the same versions of its dependencies as in the project.
 */
export function copyPackages(roots: ReadonlyMap<string, string>): FileSet {
  /** The source folder of each package, by its path in the release. Grows during the walk. */
  const placed = new Map(
    [...roots]
      .toSorted(([a], [b]) => (a < b ? -1 : 1))
      .map(([name, folder]) => [`node_modules/${name}`, folder]),
  )
  const files = new Map<string, Buffer>()
  for (const [path, folder] of placed) {
    for (const [file, bytes] of readFiles(folder, UNUSED_FILES)) files.set(`${path}/${file}`, bytes)
    for (const name of dependenciesOf(folder)) {
      const needed = findPackage(name, folder)
      const visible = findPlaced(placed, name, path)
      if (needed !== undefined && needed !== visible)
        placed.set(`${visible === undefined ? "" : `${path}/`}node_modules/${name}`, needed)
    }
  }
  return files
}

/** Returns the source folder of the package `name` that Node would find from the package at `path`. */
function findPlaced(placed: ReadonlyMap<string, string>, name: string, path: string): string | undefined {
  const parentEnd = path.lastIndexOf("/node_modules/")
  return (
    placed.get(`${path}/node_modules/${name}`) ??
    (parentEnd < 0 ? placed.get(`node_modules/${name}`) : findPlaced(placed, name, path.slice(0, parentEnd)))
  )
}

type Dependencies = Partial<Record<"dependencies" | "optionalDependencies" | "peerDependencies", object>>

function dependenciesOf(folder: string): ReadonlyArray<string> {
  const listed = JSON.parse(readFileSync(join(folder, "package.json"), "utf8").trimStart()) as Dependencies // a package.json, perhaps with a BOM
  return Object.keys({ ...listed.dependencies, ...listed.optionalDependencies, ...listed.peerDependencies })
    .filter((name) => !/^(lockstep$|typescript$|@types\/)/.test(name))
    .toSorted()
}
