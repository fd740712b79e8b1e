import { appendFileSync, createReadStream, readdirSync } from "node:fs"
import { join } from "node:path"
import { createInterface } from "node:readline"
import type { ErasedActor } from "@lockstep/actor"
import { decode, digest, encode } from "@lockstep/core"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { ERASED_SUFFIX, fileStemOf } from "./file-names.ts"
import { fsyncPath } from "./synced.ts"

type SavedActor = ErasedActor & { readonly seq: number }

/** Durably saves the actors that earlier execution rules erase. Without a data directory, the log stays whole instead. */
export function saveErased(
  dataDir: string | undefined,
  of: ReplicaLocation,
  actors: ReadonlyArray<ErasedActor>,
  seq: number,
): void {
  if (dataDir === undefined) return
  const file = join(dataDir, fileStemOf(of) + ERASED_SUFFIX)
  for (const actor of actors) {
    const text = encode({ ...actor, seq }).toString("base64")
    appendFileSync(file, `\n${digest(text)} ${text}`) // the last line may be torn
  }
  for (const path of [file, dataDir]) fsyncPath(path)
}

/** Returns a group's saved actors in a folder, oldest first. Skips damaged lines. */
export async function readErased(folder: string, group: string): Promise<ReadonlyArray<SavedActor>> {
  const actors: Array<SavedActor> = []
  for (const name of readdirSync(folder)) {
    if (!name.startsWith(`${group}-`) || !name.endsWith(ERASED_SUFFIX)) continue
    for await (const line of createInterface(createReadStream(join(folder, name)))) {
      const [sum, text = ""] = line.split(" ")
      if (sum === digest(text)) actors.push(decode(Buffer.from(text, "base64")) as unknown as SavedActor) // as saved
    }
  }
  return actors.toSorted((a, b) => a.seq - b.seq)
}
