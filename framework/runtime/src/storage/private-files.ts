import { mkdirSync, writeFileSync } from "node:fs"

/** The mode of every file that may hold keys or state. A data directory that exists may be open to other users. */
export const PRIVATE_FILE_MODE = 0o600

/** Creates a folder and its missing parents, which only their owner can enter. A folder that exists keeps its mode. */
export function createPrivateFolder(folder: string): void {
  mkdirSync(folder, { recursive: true, mode: 0o700 })
}

/** Creates an empty file that only its owner can read. SQLite keeps that mode, and gives it to the database's WAL. */
export function createPrivateFile(file: string): void {
  writeFileSync(file, "", { mode: PRIVATE_FILE_MODE })
}
