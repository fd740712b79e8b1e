import type * as Parser from "rolldown/utils"
import { requireNatively } from "./native-require.ts"

/** A run-time import of a module. `kind` selects the conditions that apply to a package's `exports`. */
export interface ModuleImport {
  readonly specifier: string
  readonly kind: "import" | "require"
}

/** The imports of one file in source order, and any problems that may make the list incomplete. */
export interface FileImports {
  readonly imports: ReadonlyArray<ModuleImport>
  readonly problems: ReadonlyArray<string>
}

/** Returns the imports of a JavaScript or TypeScript file. Omits type-only imports, which load nothing. */
export function importsOf(file: string, text: string): FileImports {
  // Required on first use, so that neither callers nor bundlers load the native parser.
  const { parseSync, Visitor } = requireNatively("rolldown/utils") as typeof Parser // require() is untyped
  const { program, errors } = parseSync(file, text)
  const imports: Array<ModuleImport> = []
  const problems = errors.slice(0, 1).map(({ message }) => `cannot be parsed (${message})`)
  const add = (source: Parser.ESTree.Argument, kind: ModuleImport["kind"]): void => {
    const specifier = constantOf(source)
    if (specifier !== undefined) imports.push({ specifier, kind })
    else
      problems.push(
        `loads a module whose name is only known at run time: ${kind}(${text.slice(source.start, source.end)})`,
      )
  }
  new Visitor({
    ImportDeclaration({ source, importKind }) {
      if (importKind !== "type") add(source, "import")
    },
    ExportAllDeclaration({ source, exportKind }) {
      if (exportKind !== "type") add(source, "import")
    },
    ExportNamedDeclaration({ source, exportKind }) {
      if (source !== null && exportKind !== "type") add(source, "import")
    },
    ImportExpression: ({ source }) => add(source, "import"),
    TSImportEqualsDeclaration({ moduleReference: target, importKind }) {
      if (target.type === "TSExternalModuleReference" && importKind !== "type")
        add(target.expression, "require")
    },
    CallExpression({ callee, arguments: [source] }) {
      if (source !== undefined && REQUIRE.test(text.slice(callee.start, callee.end))) add(source, "require")
    },
  }).visit(program)
  return { imports, problems }
}

/** Matches the callee of a CommonJS import. Bundlers rename `require` to `__require`. */
const REQUIRE = /^(_*require|module\.require|createRequire\([^()]*\))$/

function constantOf(node: Parser.ESTree.Argument): string | undefined {
  if (node.type === "Literal" && typeof node.value === "string") return node.value
  if (node.type !== "TemplateLiteral" || node.expressions.length > 0) return undefined
  return node.quasis[0]?.value.cooked ?? undefined
}
