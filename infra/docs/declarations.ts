// Finds the declarations behind the package's exports, with their docstrings. TypeScript 7 has no JavaScript
// API, so this follows imports and re-exports in the syntax tree.
import { readFileSync } from "node:fs"
import { join, posix } from "node:path"
import { type ParseResult, parseSync } from "rolldown/utils"

export const root = join(import.meta.dirname, "../..")

type Statement = ParseResult["program"]["body"][number]
export type DeclarationNode = NonNullable<
  Extract<Statement, { type: "ExportNamedDeclaration" }>["declaration"]
>

export interface Span {
  readonly start: number
  readonly end: number
}

/** A top-level declaration. For an overloaded function, the first overload. */
export interface Declaration {
  readonly name: string
  readonly module: Module
  readonly node: DeclarationNode
  readonly doc: string
}

/** A name that users can import. */
export interface PublicExport {
  /** The import specifier, such as "lockstep/testing". */
  readonly entryPoint: string
  readonly name: string
  readonly declaration: Declaration
}

/** A parsed source file. */
export class Module {
  static readonly #cache = new Map<string, Module>()
  /** Relative to the repository's root. */
  readonly path: string
  readonly text: string
  readonly parsed: ParseResult

  static at(path: string): Module {
    const module = Module.#cache.get(path) ?? new Module(path)
    Module.#cache.set(path, module)
    return module
  }

  private constructor(path: string) {
    this.path = path
    this.text = readFileSync(join(root, path), "utf8")
    this.parsed = parseSync(posix.basename(path), this.text)
  }

  source({ start, end }: Span): string {
    return this.text.slice(start, end)
  }

  /** Returns the docstring that directly precedes a node, without comment markers, or "". */
  docOf({ start }: Span): string {
    const comment = this.parsed.comments.findLast(({ type, end }) => type === "Block" && end <= start)
    if (comment === undefined || !comment.value.startsWith("*")) return ""
    if (!/^(\s|\||\/\/.*\n)*$/.test(this.text.slice(comment.end, start))) return ""
    return comment.value.replaceAll(/^ *\* ?/gm, "").trim()
  }

  /** Resolves a name that this module declares or imports. Undefined for globals and other packages. */
  resolve(name: string): Declaration | undefined {
    for (const statement of this.parsed.program.body) {
      const node = declarationIn(statement)
      if (node !== undefined && declaredName(node) === name)
        return { name, module: this, node, doc: this.docOf(statement) }
      if (statement.type !== "ImportDeclaration") continue
      const [first, member] = name.split(".")
      const specifier = statement.specifiers.find(({ local }) => local.name === first)
      if (specifier === undefined) continue
      const imported = specifier.type === "ImportSpecifier" ? this.source(specifier.imported) : member
      return this.#imported(statement.source.value)
        ?.exports()
        .get(imported ?? "")
    }
    return undefined
  }

  #exports: Map<string, Declaration> | undefined

  /** Returns the exported declarations by exported name, in source order. */
  exports(): ReadonlyMap<string, Declaration> {
    this.#exports ??= new Map(
      this.parsed.program.body
        .flatMap((statement) => this.#exportsOf(statement))
        .flatMap(([name, declaration]) => (declaration === undefined ? [] : [[name, declaration] as const])),
    )
    return this.#exports
  }

  #exportsOf(statement: Statement): ReadonlyArray<readonly [string, Declaration | undefined]> {
    if (statement.type === "ExportAllDeclaration")
      return [...(this.#imported(statement.source.value)?.exports() ?? [])]
    if (statement.type !== "ExportNamedDeclaration") return []
    const { declaration, source, specifiers } = statement
    if (declaration !== null) return [[declaredName(declaration), this.resolve(declaredName(declaration))]]
    return specifiers.map(({ local, exported }) => [
      this.source(exported),
      source === null
        ? this.resolve(this.source(local))
        : this.#imported(source.value)?.exports().get(this.source(local)),
    ])
  }

  #imported(specifier: string): Module | undefined {
    if (specifier.startsWith(".")) return Module.at(posix.join(posix.dirname(this.path), specifier))
    const [, entryPoint] = /^lockstep(?:$|\/)(.*)$/.exec(specifier) ?? []
    if (entryPoint !== undefined) return Module.at(`framework/lockstep/src/${entryPoint || "index"}.ts`)
    const [, workspace, folder = ""] = /^@lockstep\/([^/]+)(.*)$/.exec(specifier) ?? []
    return workspace === undefined ? undefined : Module.at(`framework/${workspace}/src${folder}/index.ts`)
  }
}

/** Returns every export of every entry point in package.json. */
export function publicExports(): ReadonlyArray<PublicExport> {
  const manifest: { readonly exports: Readonly<Record<string, string | Readonly<Record<string, string>>>> } =
    JSON.parse(readFileSync(join(root, "package.json"), "utf8"))
  return Object.entries(manifest.exports).flatMap(([subpath, target]) => {
    const path = typeof target === "string" ? undefined : target["@lockstep/source"]
    if (path === undefined) return []
    return [...Module.at(posix.normalize(path)).exports()].map(([name, declaration]) => ({
      entryPoint: `lockstep${subpath.slice(1)}`,
      name,
      declaration,
    }))
  })
}

function declarationIn(statement: Statement): DeclarationNode | undefined {
  if (statement.type === "ExportNamedDeclaration") return statement.declaration ?? undefined
  const isDeclaration = /^(Function|Class|Variable|TSInterface|TSTypeAlias)Declaration$|^TSDeclareFunction$/
  return isDeclaration.test(statement.type) ? (statement as DeclarationNode) : undefined // checked by name
}

function declaredName(node: DeclarationNode): string {
  const id = node.type === "VariableDeclaration" ? node.declarations[0]?.id : node.id
  return id?.type === "Identifier" ? id.name : ""
}
