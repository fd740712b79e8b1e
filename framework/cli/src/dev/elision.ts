import type { Plugin } from "rolldown"
import { parseSync, transformSync } from "rolldown/utils"

/**
 * Writes `type` before imported names that are used as types only. The metadata of decorators would otherwise import `ActorContext` at run time: unlike
 * `tsc`, this compiler sees one file at a time.
 */
export const ELISION: Plugin = {
  name: "elision",
  transform(source, file) {
    if (!/\.[mc]?tsx?$/.test(file)) return null
    const plain = transformSync(file, source, { tsconfig: false, decorator: { legacy: true } })
    if (plain.errors.length > 0) return null // the compiler tells them
    const values = new Set(importsOf(file, plain.code).map(({ localName }) => localName.value))
    const starts = importsOf(file, source).flatMap(({ importName, localName, isType }) =>
      isType || String(importName.kind) !== "Name" || values.has(localName.value)
        ? []
        : (importName.start ?? []),
    )
    const code = [0, ...starts].map((start, i) => source.slice(start, starts[i])).join("type ")
    return { code, map: null } // all lines stay where they were
  },
}

function importsOf(file: string, source: string) {
  return parseSync(file, source).module.staticImports.flatMap(({ entries }) => entries)
}
