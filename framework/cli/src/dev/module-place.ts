import { dirname, isAbsolute } from "node:path"
import { pathToFileURL } from "node:url"
import type { Plugin } from "rolldown"
import { type ESTree, parseSync, Visitor } from "rolldown/utils"

/** Matches all code that may depend on its place. Other modules need not be parsed. */
const SUSPECT = /import\.meta|__dirname|__filename|\brequire\b|\bimport\s*\(/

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
      ...(edits.length > 0 ? [declarationsFor(file)] : []),
    ]
    const start = /^\uFEFF?(#!.*\r?\n)?/.exec(source)?.[0].length ?? 0
    let code = source
    const all = [...edits, { start, end: start, text: declarations.join(" ") }]
    for (const edit of all.toSorted((a, b) => b.start - a.start))
      code = code.slice(0, edit.start) + edit.text + code.slice(edit.end)
    return { code, map: null } // line numbers are unchanged
  },
}

interface Edit extends ESTree.Span {
  readonly text: string
}

/** Returns the replacements for a module, and the CommonJS path variables that it uses without declaring them. */
function findUses(program: ESTree.Program): { readonly edits: Array<Edit>; readonly paths: Array<string> } {
  const edits: Array<Edit> = []
  const requires: Array<Edit> = []
  const [used, declared] = [new Set<string>(), new Set(program.body.flatMap(namesDeclaredBy))]
  const replaceRequire = (node: ESTree.Expression): void => {
    if (node.type === "Identifier" && node.name === "require")
      requires.push({ start: node.start, end: node.end, text: "__req__" })
  }
  new Visitor({
    Identifier: ({ name }) => void used.add(name),
    MetaProperty({ meta, start, end }) {
      if (meta.name === "import") edits.push({ start, end, text: "__imp_meta_" })
    },
    MemberExpression: ({ object }) => replaceRequire(object),
    CallExpression({ callee, arguments: [first] }) {
      if (first !== undefined && !isConstant(first)) replaceRequire(callee)
    },
    ImportExpression({ source, start }) {
      if (!isConstant(source)) edits.push({ start, end: start + "import".length, text: "__imp_" })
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

/** Returns one line that declares the replacements. Each is as long as the original, so that columns stay. */
function declarationsFor(file: string): string {
  const [url, filename, folder] = [pathToFileURL(file).href, file, dirname(file)].map((one) =>
    JSON.stringify(one),
  )
  const builtin = "globalThis.process.getBuiltinModule"
  return `var __req__ = ${builtin}("node:module").createRequire(${url});
    var __imp_meta_ = { url: ${url}, filename: ${filename}, dirname: ${folder}, main: false, resolve(id) {
      if (/^([./]|[a-z]+:)/.test(id)) return new globalThis.URL(id, ${url}).href;
      if (${builtin}("node:module").isBuiltin(id)) return "node:" + id;
      try { return ${builtin}("node:url").pathToFileURL(__req__.resolve(id)).href }
      catch { return import.meta.resolve(id) }
    } };
    var __imp_ = async (id, options) => import(__imp_meta_.resolve(String(id)), options);`.replaceAll(
    /\n */g,
    " ",
  )
}
