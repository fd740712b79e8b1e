import { chownSync, existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs"
import { dirname, join } from "node:path"
import { stringify } from "yaml"
import { Failure, reasonOf } from "../failure.ts"

export const NOTICE =
  "# Written by `lockstep render`, which will write it again: change the manifest instead."

/** What a supervisor needs, and how to start it. */
export interface Rendered {
  readonly files: ReadonlyArray<File>
  readonly next: string
}

/** Only its owner may read one whose name ends in `.key`. */
export interface File {
  readonly path: string
  readonly text: string
  /** A user's id. Default: whoever renders. */
  readonly owner?: number
}

/** Absolute paths. */
export interface Places {
  readonly out: string
  /** Where the manifest's folder is on the hosts. */
  readonly root: string
}

/** In YAML 1.1, as Kubernetes and Compose read it: there a plain `no` is no text. */
export function yamlFile(path: string, ...documents: ReadonlyArray<object>): File {
  const options = { version: "1.1", compat: "core", aliasDuplicateObjects: false, lineWidth: 0 } as const
  return { path, text: `${NOTICE}\n${documents.map((one) => stringify(one, options)).join("---\n")}` }
}

/** Also keeps the copies of keys out of git. */
export function inFolder(folder: string, files: ReadonlyArray<File>): ReadonlyArray<File> {
  const moved = (file: File): File => ({ ...file, path: join(folder, file.path) })
  return [...files, { path: ".gitignore", text: "*.key\n" }].map(moved)
}

/** Removes what was rendered last time and is not now, such as a replaced replica's key. Touches nobody else's files. Yields the paths. */
export function writeFiles(
  files: ReadonlyArray<File>,
  { out, target }: { readonly out: string; readonly target: string },
): ReadonlyArray<string> {
  const list = `.rendered-${target}`
  const listed = existsSync(join(out, list)) ? readFileSync(join(out, list), "utf8").split(/\r?\n/) : []
  const before = listed.filter((path) => path !== "" && !path.split(/[/\\]/).includes(".."))
  const paths = [...new Set(files.map(({ path }) => path))]
  const foreign = paths.find((path) => !before.includes(path) && existsSync(join(out, path)))
  if (foreign !== undefined)
    throw new Failure(
      "refused",
      `${join(out, foreign)} is there already, and was not rendered. Nothing was changed.`,
      "move it away, or name another folder with --out",
    )
  try {
    for (const path of before) if (!paths.includes(path)) rmSync(join(out, path), { force: true })
    for (const file of [{ path: list, text: `${paths.join("\n")}\n` }, ...files]) replace(out, file)
  } catch (cause) {
    throw new Failure(
      "failed",
      `${out} was not written completely: ${reasonOf(cause)}`,
      "name a folder that you can write to with --out",
    )
  }
  return paths.map((path) => join(out, path))
}

/** A server that reloads meanwhile reads the old file or the new one. */
function replace(out: string, { path, text, owner }: File): void {
  const draft = join(out, `${path}.new`)
  mkdirSync(dirname(draft), { recursive: true })
  rmSync(draft, { force: true })
  writeFileSync(draft, text, { mode: path.endsWith(".key") ? 0o600 : 0o644 })
  if (owner !== undefined) chownSync(draft, owner, -1)
  renameSync(draft, join(out, path))
}
