import * as fs from "node:fs"
import Module from "node:module"
import { tmpdir } from "node:os"
import { join } from "node:path"

const CACHE_BYTES_MAX = 64 * 2 ** 20
const SIZE_CHECK_EVERY_MS = 60_000

/**
 * Makes Node cache the compiled code of later imports. Never throws. The cache is in the temporary folder, because
 * units and containers have no writable home. Node executes what it finds there, so the folder must be private.
 */
export function enableCompileCache(): void {
  const { NODE_COMPILE_CACHE, NODE_DISABLE_COMPILE_CACHE } = process.env
  const uid = process.getuid?.() // undefined on Windows, whose file modes do not show who can write
  if (NODE_COMPILE_CACHE || NODE_DISABLE_COMPILE_CACHE !== undefined || uid === undefined) return
  try {
    const path = join(tmpdir(), `lockstep-compile-cache-${uid}`)
    if (!fs.existsSync(path)) fs.mkdirSync(path, 0o700)
    const descriptor = fs.openSync(path, fs.constants.O_DIRECTORY | fs.constants.O_NOFOLLOW)
    const { uid: owner, mode, mtimeMs } = fs.fstatSync(descriptor)
    // A cleaner of /tmp may delete the folder while this process runs, and another user may then take its name.
    const folder = process.platform === "linux" ? `/proc/self/fd/${descriptor}` : path
    if (owner !== uid || (mode & 0o077) !== 0 || !fs.existsSync(folder)) return fs.closeSync(descriptor)
    if (Math.abs(Date.now() - mtimeMs) > SIZE_CHECK_EVERY_MS) emptyIfFull(folder)
    Module.enableCompileCache(folder)
  } catch {
    // Without a cache, the start is only slower.
  }
}

/** Node never deletes an entry, and each release adds its own. The folder's modification time records the check. */
function emptyIfFull(folder: string): void {
  fs.utimesSync(folder, new Date(), new Date())
  const files = fs
    .readdirSync(folder, { recursive: true, withFileTypes: true })
    .flatMap((entry) => (entry.isFile() ? [join(entry.parentPath, entry.name)] : []))
  if (files.reduce((bytes, file) => bytes + fs.statSync(file).size, 0) > CACHE_BYTES_MAX)
    for (const file of files) fs.rmSync(file, { force: true })
}
