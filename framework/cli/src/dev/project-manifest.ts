import { existsSync } from "node:fs"
import { join, relative } from "node:path"
import { errorMessageOf } from "@lockstep/operator/text"
import type { Manifest } from "../manifest/manifest.ts"
import { printStderr } from "../subcommand.ts"

/** Reads the manifest of the current folder, or else of the project's. Development goes on without an invalid one. */
export async function readProjectManifest(project: string): Promise<Manifest | undefined> {
  const file = [".", project].map((folder) => relative(".", join(folder, "lockstep.yaml"))).find(existsSync)
  if (file === undefined) return undefined
  const { readManifest } = await import("../manifest/read.ts")
  try {
    return readManifest(file)
  } catch (cause) {
    printStderr(`Ignoring ${file}, because ${errorMessageOf(cause)}`)
    return undefined
  }
}

/** The manifest's values would let a developer's code reach production, so only their names are used. */
export function reportUnsetVariables({ env = {}, secrets = [] }: Manifest, given: NodeJS.ProcessEnv): void {
  const unset = [...Object.keys(env), ...secrets].filter(
    (name) => given[name] === undefined && !/^(LOCKSTEP|NODE|OTEL)_/.test(name),
  )
  if (unset.length > 0)
    printStderr(
      `Not set: ${unset.join(", ")}. The manifest's values are for production. Put those for development into .env.`,
    )
}
