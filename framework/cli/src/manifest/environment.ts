import { resolve } from "node:path"
import { errorMessageOf } from "@lockstep/operator/text"
import { readSecret, secretFilterOf, secretPathOf, type Secrets } from "@lockstep/replica-service/secrets"
import type { Manifest } from "./manifest.ts"

/**
 * Runs `load` with the variables of a replica, because a module may read them while it is imported. Removes them
 * afterwards, so that they do not reach other programs, such as the command of `--restart`.
 */
export async function withClassEnvironment<Result>(
  manifest: Manifest,
  load: () => Promise<Result>,
): Promise<Result> {
  const secrets = readAvailableSecrets(manifest)
  const variables = { ...manifest.env, ...secrets }
  const before = Object.keys(variables).map((name) => [name, process.env[name]] as const)
  Object.assign(process.env, variables)
  try {
    return await load()
  } catch (cause) {
    const message = secretFilterOf(secrets)(errorMessageOf(cause))
    throw message === errorMessageOf(cause) ? cause : new Error(message)
  } finally {
    for (const [name, value] of before)
      if (value === undefined) Reflect.deleteProperty(process.env, name)
      else process.env[name] = value
  }
}

/** Returns the secrets that this machine has. The operator's units name them in a variable, like a replica's. */
export function readAvailableSecrets(manifest: Manifest): Secrets {
  const names = manifest.secrets ?? process.env["LOCKSTEP_SECRETS"]?.split(",") ?? []
  return Object.fromEntries(
    names.flatMap((name) => {
      try {
        return [[name, readSecret(secretFileOf(manifest, name))]]
      } catch {
        return [] // only a replica needs every secret, and `lockstep render` checks them
      }
    }),
  )
}

export function secretFileOf({ folder, keys }: Manifest, name: string): string {
  return secretPathOf(resolve(folder, keys), name)
}
