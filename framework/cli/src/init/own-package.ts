import { existsSync, globSync, readFileSync, statSync } from "node:fs"
import { dirname, join, sep } from "node:path"
import { Failure } from "@lockstep/operator/text"
import { archiveOf, compressEntries } from "../render/archive.ts"

/** The parts of Lockstep's package.json that `lockstep init` reads. */
export interface OwnManifest {
  readonly version: string
  readonly files: ReadonlyArray<string>
  readonly bin: Readonly<Record<string, string>>
  readonly devDependencies: Readonly<Record<string, string>>
}

/** The package that this command belongs to: an installation, or the root of a clone. */
export interface OwnPackage {
  readonly folder: string
  readonly manifest: OwnManifest
}

export function findOwnPackage(folder: string = import.meta.dirname): OwnPackage {
  const file = join(folder, "package.json")
  const manifest = existsSync(file) ? JSON.parse(readFileSync(file, "utf8")) : {}
  if (manifest.name === "lockstep" && manifest.files !== undefined) return { folder, manifest }
  if (manifest.name === "lockstep" || dirname(folder) === folder)
    throw new Failure(
      "refused",
      "this command is part of a release, which does not contain the whole package. Nothing was changed.",
      "run lockstep init from an installation of Lockstep, or from a clone",
    )
  return findOwnPackage(dirname(folder))
}

/**
 * Returns the package as a tarball that npm installs. Lockstep is in no registry, and the place that it was
 * installed from may be gone, or may exist only on this machine.
 */
export function packPackage({ folder, manifest }: OwnPackage): Buffer {
  const patterns = [
    "package.json",
    "README.md",
    "LICENSE",
    ...manifest.files.flatMap((one) => [one, `${one}/**`]),
  ]
  const paths = globSync(patterns, { cwd: folder })
    .filter((path) => statSync(join(folder, path)).isFile())
    .map((path) => path.replaceAll(sep, "/"))
  const programs = Object.values(manifest.bin)
  if (!programs.every((program) => paths.includes(program)))
    throw new Failure(
      "refused",
      `${folder} is not built. Nothing was changed.`,
      "run npm run build in that folder",
    )
  const entries = [...new Set(paths)].toSorted().map((path) => ({
    path: `package/${path}`,
    mode: programs.includes(path) ? 0o755 : 0o644,
    bytes: readFileSync(join(folder, path)),
  }))
  return archiveOf(compressEntries(entries))
}
