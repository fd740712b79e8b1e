import { dirname } from "node:path"
import type { InputOptions, Plugin } from "rolldown"
import { commonJsEntryPlugin } from "./commonjs-entry.ts"
import { TYPE_IMPORT_PLUGIN } from "./elision.ts"
import { standardDecoratorsPlugin } from "./standard-decorators.ts"

/** The oldest Node version that runs a release. Code is compiled for it, whichever Node builds the release. */
export const NODE_TARGET = "node26"

/**
 * Returns the bundler's options for the actors module `file`. `lockstep dev` and `lockstep build` share them,
 * so that the classes behave the same in both.
 */
export function actorsInputOptions(file: string, plugins: ReadonlyArray<Plugin>): InputOptions {
  return {
    input: file,
    cwd: dirname(file),
    platform: "node",
    logLevel: "silent",
    transform: { target: NODE_TARGET, decorator: { legacy: true, emitDecoratorMetadata: true } },
    plugins: [commonJsEntryPlugin(file), ...plugins, standardDecoratorsPlugin(), TYPE_IMPORT_PLUGIN],
  }
}

/** Output options for an actors module: one file, in which classes and functions keep their names. */
export const ACTORS_OUTPUT_OPTIONS = { format: "esm", codeSplitting: false, keepNames: true } as const
