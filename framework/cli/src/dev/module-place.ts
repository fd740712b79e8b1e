import { dirname, isAbsolute } from "node:path"
import { pathToFileURL } from "node:url"
import type { Plugin } from "rolldown"
import { type ESTree, parseSync, Visitor } from "rolldown/utils"
import { applyEdits, type Edit } from "../bundle/edits.ts"

/** Matches all code that may depend on its place. Other modules need not be parsed. */
const SUSPECT = /import\.meta|__dirname|__filename|\brequire\b|\bimport\s*\(/
/** The replacements. Each is as long as the original, so that columns stay the same. */
const [REQUIRE, IMPORT_META, IMPORT] = ["__req__", "__imp_meta_", "__imp_"] as const

/**
 * Bundler plugin that keeps each module in its place: `import.meta`, `__dirname`, `__filename`, and imports that
 * are resolved at run time refer to the source file instead of the bundle.
 */
export const MODULE_PLACE_PLUGIN: Plugin = {
  name: "module-place",
  transform(source, file) {
    if (!isAbsolute(file) || !/\.[mc]?[jt]sx?$/.test(file) || !SUSPECT.test(source)) return null
    const { program, errors } = parseSync(file, source)
    if (errors.length > 0) return null // the main compilation reports these errors
    const { edits, paths } = findUses(program)
    if (edits.length === 0 && paths.length === 0) return null
    const declarations = [
      ...paths.map((name) => `var ${name} = ${JSON.stringify(name === "__dirname" ? dirname(file) : file)};`),
      ...Object.entries(declarationsFor(file)).flatMap(([name, value]) =>
        edits.some(({ text }) => text === name) ? `var ${name} = ${value};` : [],
      ),
    ]
    const start = /^\uFEFF?(#!.*\r?\n)?/.exec(source)?.[0].length ?? 0
    const code = applyEdits(source, [...edits, { start, end: start, text: declarations.join(" ") }])
    return { code, map: null } // line numbers are unchanged
  },
}

/** Returns the replacements for a module, and the CommonJS path variables that it uses without declaring them. */
function findUses(program: ESTree.Program): { readonly edits: Array<Edit>; readonly paths: Array<string> } {
  const edits: Array<Edit> = []
  const requires: Array<Edit> = []
  const [used, declared] = [new Set<string>(), new Set(program.body.flatMap(namesDeclaredBy))]
  const replaceRequire = (node: ESTree.Expression): void => {
    if (node.type === "Identifier" && node.name === "require")
      requires.push({ start: node.start, end: node.end, text: REQUIRE })
  }
  new Visitor({
    Identifier: ({ name }) => void used.add(name),
    MetaProperty({ meta, start, end }) {
      if (meta.name === "import") edits.push({ start, end, text: IMPORT_META })
    },
    MemberExpression: ({ object }) => replaceRequire(object),
    CallExpression({ callee, arguments: [first] }) {
      if (first !== undefined && !isConstant(first)) replaceRequire(callee)
    },
    ImportExpression({ source, start }) {
      if (!isConstant(source)) edits.push({ start, end: start + "import".length, text: IMPORT })
    },
  }).visit(program)
  return {
    edits: declared.has("require") ? edits : [...edits, ...requires],
    paths: ["__dirname", "__filename"].filter((name) => used.has(name) && !declared.has(name)),
  }
}

function isConstant(node: ESTree.Argument): boolean {
  return node.type === "Literal" || (node.type === "TemplateLiteral" && node.expressions.length === 0)
}

/** Returns the variables and imports that a top-level statement declares. */
function namesDeclaredBy(statement: ESTree.Program["body"][number]): ReadonlyArray<string> {
  if (statement.type === "ImportDeclaration") return statement.specifiers.map(({ local }) => local.name)
  const node = statement.type === "ExportNamedDeclaration" ? statement.declaration : statement
  if (node?.type !== "VariableDeclaration" || node.declare === true) return []
  return node.declarations
    .flatMap(({ id }) =>
      id.type === "ObjectPattern"
        ? id.properties.flatMap((one) => (one.type === "Property" ? one.value : []))
        : id,
    )
    .flatMap((id) => (id.type === "Identifier" ? id.name : []))
}

/**
 * Returns the declaration of each replacement. A package is looked up from the bundle first, because only that lookup has the conditions of `import`.
 */
function declarationsFor(file: string): Readonly<Record<string, string>> {
  const [url, filename, folder] = [pathToFileURL(file).href, file, dirname(file)].map((one) =>
    JSON.stringify(one),
  )
  const builtin = "globalThis.process.getBuiltinModule"
  const require = `${builtin}("node:module").createRequire(${url})`
  const absolute = `/^[./]/.test(id) ? new globalThis.URL(id, ${url}).href : id`
  const fromFile = `${builtin}("node:url").pathToFileURL(${require}.resolve(id)).href`
  const resolve = `resolve(id) { try { return import.meta.resolve(${absolute}) } catch { return ${fromFile} } }`
  const retry = `(error) => { if (error.code !== "ERR_MODULE_NOT_FOUND" || !/^[@\\w][^:]*$/.test(id)) throw error; return import(${fromFile}, options) }`
  return {
    [REQUIRE]: require,
    [IMPORT_META]: `{ url: ${url}, filename: ${filename}, dirname: ${folder}, main: false, ${resolve} }`,
    [IMPORT]: `(id, options) => import(${absolute}, options).catch(${retry})`,
  }
}
