import {
  chmodSync,
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  renameSync,
  statSync,
  writeFileSync,
} from "node:fs"
import { dirname, resolve } from "node:path"
import { Failure, errorMessageOf } from "@lockstep/operator/text"
import type { Manifest } from "../manifest/manifest.ts"
import { isSecretFile, SECRET_FILE_PATTERNS } from "./login.ts"

/** A key or certificate file to write. Files that end in `.key` or `.token` are secret. */
export interface KeyFile {
  readonly path: string
  readonly text: string
}

export function pathInKeysFolder({ folder, keys }: Manifest, name: string): string {
  return resolve(folder, keys, name)
}

/**
 * Reads and parses a file. Returns undefined if it does not exist. Throws a `Failure` if reading or parsing
 * fails.
 */
export function readKeyFile<Value>(path: string, parse: (text: string) => Value): Value | undefined {
  try {
    return existsSync(path) ? parse(readFileSync(path, "utf8")) : undefined
  } catch (cause) {
    const message = `${path} cannot be used: ${errorMessageOf(cause)}. Nothing was changed.`
    throw new Failure("refused", message, "restore the file from your backup")
  }
}

export function missingKeyFailure(path: string): Failure {
  return new Failure("refused", `${path} does not exist. Nothing was changed.`, "lockstep keys")
}

/**
 * Writes the files in order, each one atomically. Adds secret keys to `.gitignore` and makes them readable
 * only by their owner.
 */
export function writeKeyFiles(manifest: Manifest, files: ReadonlyArray<KeyFile>): void {
  const [folder, ignore] = [pathInKeysFolder(manifest, "."), pathInKeysFolder(manifest, ".gitignore")]
  mkdirSync(folder, { recursive: true, mode: 0o700 })
  const ignored = readKeyFile(ignore, String) ?? ""
  // the final * also covers the drafts below
  const missing = SECRET_FILE_PATTERNS.map((pattern) => `${pattern}*`).filter(
    (line) => !ignored.split(/\r?\n/).includes(line),
  )
  if (missing.length > 0) writeFileSync(ignore, `${ignored}\n${missing.join("\n")}\n`.trimStart())
  for (const { path, text } of files) {
    const draft = `${path}.${process.pid}`
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(draft, text, { mode: isSecretFile(path) ? 0o600 : 0o644, flush: true })
    renameSync(draft, path)
  }
  for (const path of globSync([...SECRET_FILE_PATTERNS], { cwd: folder }).map((name) =>
    pathInKeysFolder(manifest, name),
  ))
    if ((statSync(path).mode & 0o077) !== 0) chmodSync(path, 0o600)
}
