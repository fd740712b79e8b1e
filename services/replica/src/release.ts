import { existsSync, readFileSync, realpathSync } from "node:fs"
import { registerHooks } from "node:module"
import { pathToFileURL } from "node:url"

/** The start of every actors module that `lockstep build` writes. */
export const BUNDLE_HEADER = "// Bundled by `lockstep build`."

/** Whether `file` is an actors module that `lockstep build` wrote. */
export function isBundle(file: string): boolean {
  return (
    file.endsWith("actors.js") && existsSync(file) && readFileSync(file, "latin1").startsWith(BUNDLE_HEADER)
  )
}

/**
 * Imports an actors module. A release has its own copy of Lockstep. If another copy imports the release's
 * classes, they get that other copy, so that they share their types with the code that executes them.
 */
export async function importActorsModule(file: string): Promise<unknown> {
  if (!isBundle(file)) return import(pathToFileURL(file).href)
  const url = pathToFileURL(realpathSync(file))
  const release = new URL(".", url).href
  if (import.meta.url.startsWith(release)) return import(url.href)
  const hooks = registerHooks({
    resolve(specifier, context, next) {
      if (!/^(lockstep|yjs)(\/|$)/.test(specifier) || context.parentURL?.startsWith(release) !== true)
        return next(specifier, context)
      const original = { ...context } // `next` overwrites the context
      try {
        return next(specifier, { ...context, parentURL: import.meta.url })
      } catch {
        return next(specifier, original) // only the release has it
      }
    },
  })
  try {
    return await import(url.href)
  } finally {
    hooks.deregister()
  }
}
