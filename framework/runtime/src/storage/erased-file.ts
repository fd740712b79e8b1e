import { appendFileSync, createReadStream, readdirSync, statSync } from "node:fs"
import { join } from "node:path"
import { createInterface } from "node:readline"
import type { ErasedActor } from "@lockstep/actor"
import { decode, digest, encode } from "@lockstep/core"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { ERASED_FILE, fileStemOf } from "./file-names.ts"
import { fsyncPath } from "./synced.ts"

type SavedActor = ErasedActor & { readonly seq: number }

/** A file that a replica has written for `lockstep rescue`. */
export interface ErasedFile {
  readonly name: string
  readonly path: string
  readonly bytes: number
  readonly logId: string
  /** The positions in a copy of the log. Undefined in a file of actors. */
  readonly range: { readonly first: number; readonly last: number } | undefined
}

/** Returns a group's files in a folder. */
export function erasedFilesIn(folder: string, group: string): ReadonlyArray<ErasedFile> {
  return readdirSync(folder).flatMap((name) => {
    const [, logId, first, last] = ERASED_FILE.exec(name) ?? []
    if (logId === undefined || !name.startsWith(`${group}-`)) return []
    const path = join(folder, name)
    const range = first === undefined ? undefined : { first: Number(first), last: Number(last) }
    return { name, path, bytes: statSync(path).size, logId, range }
  })
}

export function erasedFileNameOf(of: ReplicaLocation, logId: string, range?: ErasedFile["range"]): string {
  return `${fileStemOf(of)}.${logId}${range ? `.${range.first}-${range.last}` : ""}.erased-1`
}

/** Durably adds the actors that earlier execution rules erase to a file. */
export function saveErased(dataDir: string, name: string, actors: ReadonlyArray<SavedActor>): void {
  const file = join(dataDir, name)
  for (const actor of actors) {
    const text = encode(actor).toString("base64")
    appendFileSync(file, `\n${digest(text)} ${text}`) // the last line may be torn
  }
  for (const path of [file, dataDir]) fsyncPath(path)
}

/** Skips damaged lines. */
export async function* readErased({ path }: ErasedFile): AsyncGenerator<SavedActor> {
  for await (const line of createInterface(createReadStream(path))) {
    const [sum, text = ""] = line.split(" ")
    if (sum === digest(text)) yield decode(Buffer.from(text, "base64")) as unknown as SavedActor // as saved
  }
}
