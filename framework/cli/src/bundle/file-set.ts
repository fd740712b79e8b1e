import { createHash } from "node:crypto"
import {
  chmodSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs"
import { dirname, join, relative, sep } from "node:path"

/** The contents of a folder, by relative path with `/` separators. */
export type FileSet = ReadonlyMap<string, Buffer>

/** Returns 16 hexadecimal digits that identify the paths and contents of `files`. */
export function digestOfFiles(files: FileSet): string {
  const hash = createHash("sha256")
  for (const [path, bytes] of sortedFiles(files)) hash.update(`${path}\0${bytes.length}\0`).update(bytes)
  return hash.digest("hex").slice(0, 16)
}

export function sortedFiles(files: FileSet): ReadonlyArray<readonly [path: string, bytes: Buffer]> {
  return [...files].toSorted(([a], [b]) => (a < b ? -1 : 1))
}

export function jsonFile(value: object): Buffer {
  return Buffer.from(`${JSON.stringify(value, undefined, 2)}\n`)
}

/** Reads the files below `folder`, except those whose relative path matches `omitted`. */
export function readFiles(folder: string, omitted?: RegExp): FileSet {
  const paths = readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => relative(folder, join(parentPath, name)).replaceAll(sep, "/"))
    .filter((path) => omitted?.test(path) !== true)
  return new Map(paths.map((path) => [path, readFileSync(join(folder, path))]))
}

/** Writes `files` into `folder`. Every user can read them, whatever the umask. */
export function writeFiles(folder: string, files: FileSet): void {
  for (const [path, bytes] of files) {
    const file = join(folder, path)
    makePublicFolder(dirname(file))
    writeFileSync(file, bytes)
    chmodSync(file, 0o644)
  }
}

/** Creates `folder` with all of `files` in one atomic step. Keeps a folder that has exactly these files. */
export function writeFolderOnce(folder: string, files: FileSet): void {
  const isComplete = (): boolean =>
    existsSync(folder) && digestOfFiles(readFiles(folder)) === digestOfFiles(files)
  if (isComplete()) return
  makePublicFolder(dirname(folder))
  const draft = mkdtempSync(join(dirname(folder), ".draft-"))
  try {
    chmodSync(draft, 0o755)
    writeFiles(draft, files)
    if (!isComplete()) rmSync(folder, { recursive: true, force: true })
    renameSync(draft, folder)
  } catch (cause) {
    if (!isComplete()) throw cause // otherwise another process has written the same files
  } finally {
    rmSync(draft, { recursive: true, force: true })
  }
}

/** Creates `folder` and its missing parents, so that every user can enter them. */
export function makePublicFolder(folder: string): void {
  if (existsSync(folder)) return
  makePublicFolder(dirname(folder))
  mkdirSync(folder, { recursive: true })
  chmodSync(folder, 0o755)
}
