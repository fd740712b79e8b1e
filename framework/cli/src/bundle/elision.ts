import type { Plugin } from "rolldown"
import { parseSync, transformSync } from "rolldown/utils"

/**
 * Bundler plugin that adds `type` to imports that are used only as types. Unlike `tsc`, the bundler sees one
 * file at a time, so decorator metadata would otherwise import `ActorContext` at run time.
 */
export const TYPE_IMPORT_PLUGIN: Plugin = {
  name: "elision",
  transform(source, file) {
    if (!/\.[mc]?tsx?$/.test(file)) return null
    const plain = transformSync(file, source, { tsconfig: false, decorator: { legacy: true } })
    if (plain.errors.length > 0) return null // the main compilation reports these errors
    const values = new Set(importsOf(file, plain.code).map(({ localName }) => localName.value))
    const starts = importsOf(file, source).flatMap(({ importName, localName, isType }) =>
      isType || String(importName.kind) !== "Name" || values.has(localName.value)
        ? []
        : (importName.start ?? []),
    )
    const code = [0, ...starts].map((start, i) => source.slice(start, starts[i])).join("type ")
    return { code, map: null } // line numbers are unchanged
  },
}

function importsOf(file: string, source: string) {
  return parseSync(file, source).module.staticImports.flatMap(({ entries }) => entries)
}
