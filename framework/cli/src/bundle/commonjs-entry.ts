import { readFileSync } from "node:fs"
import type { Plugin } from "rolldown"
import { parseSync } from "rolldown/utils"

const ENTRY = "\0commonjs-entry"

/** Returns a bundler plugin that exports `actors` by name if the module `file` assigns to `exports`. */
export function commonJsEntryPlugin(file: string): Plugin {
  return {
    name: "commonjs-entry",
    resolveId: {
      order: "pre",
      handler: (id, importer) =>
        importer === undefined && id === file && assignsExports(file) ? ENTRY : null,
    },
    load: (id) => (id === ENTRY ? `export { actors } from ${JSON.stringify(file)}` : null),
  }
}

function assignsExports(file: string): boolean {
  const source = readFileSync(file, "utf8")
  return /\bexports\b|\bexport\s*=/.test(source) && parseSync(file, source).module.staticExports.length === 0
}
