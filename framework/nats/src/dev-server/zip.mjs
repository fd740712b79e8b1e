import { inflateRawSync } from "node:zlib"

const END_OF_DIRECTORY = Buffer.from("PK\x05\x06", "latin1")
const STORED = 0

/**
 * Returns the contents of the file `path` in a zip archive whose checksum has been verified. No program can do
 * this on every Windows machine: in Git Bash, `tar` is GNU tar, which does not read zip archives.
 *
 * @param {Buffer} archive
 * @param {string} path
 */
export function readZipEntry(archive, path) {
  const end = archive.lastIndexOf(END_OF_DIRECTORY)
  if (end < 0) throw new Error("the download is not a zip archive")
  // The offsets are those of the central directory and the local header in PKWARE's APPNOTE, section 4.3.
  let entry = archive.readUInt32LE(end + 16)
  for (let count = archive.readUInt16LE(end + 10); count > 0; count--) {
    const nameEnd = entry + 46 + archive.readUInt16LE(entry + 28)
    if (archive.toString("utf8", entry + 46, nameEnd) === path) {
      const header = archive.readUInt32LE(entry + 42)
      const start = header + 30 + archive.readUInt16LE(header + 26) + archive.readUInt16LE(header + 28)
      const bytes = archive.subarray(start, start + archive.readUInt32LE(entry + 20))
      return archive.readUInt16LE(entry + 10) === STORED ? bytes : inflateRawSync(bytes)
    }
    entry = nameEnd + archive.readUInt16LE(entry + 30) + archive.readUInt16LE(entry + 32)
  }
  throw new Error(`the archive does not contain ${path}`)
}
