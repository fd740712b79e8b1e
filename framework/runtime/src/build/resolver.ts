import { fileURLToPath } from "node:url"
import { parseArgs } from "node:util"
import type * as Rolldown from "rolldown/experimental"
import type { ModuleImport } from "./imports.ts"
import { requireNatively } from "./native-require.ts"

/**
 * Resolves imports to real paths the way this process does. Caches file system lookups, so use a new instance
 * for each build.
 */
export class ImportResolver {
  readonly #byKind: Readonly<
    Record<ModuleImport["kind"], Record<"plain" | "aliased", Rolldown.ResolverFactory>>
  >
  readonly #manifests: Rolldown.ResolverFactory

  constructor() {
    // Required on first use, so that neither callers nor bundlers load the native resolver.
    const rolldown = requireNatively("rolldown/experimental") as typeof Rolldown // require() is untyped
    this.#manifests = new rolldown.ResolverFactory({ exportsFields: [] })
    const resolversFor = (kind: ModuleImport["kind"]) => {
      const options = { ...EXTENSIONS, conditionNames: [kind, ...conditions()] }
      return {
        plain: this.#manifests.cloneWithOptions(options),
        // Not a clone: a clone would share a cache that records no tsconfig.json for any file.
        aliased: new rolldown.ResolverFactory({ ...options, tsconfig: "auto" }),
      }
    }
    this.#byKind = { import: resolversFor("import"), require: resolversFor("require") }
  }

  /**
   * Resolves an import to a file path. Tries Node's resolution rules first, and then the `paths` aliases in
   * tsconfig.json, which TypeScript loaders support.
   */
  resolve({ specifier, kind }: ModuleImport, importer: string): Rolldown.ResolveResult {
    const request = specifier.startsWith("file:") ? fileURLToPath(specifier) : specifier.replace(/\?.*/, "")
    const { plain, aliased } = this.#byKind[kind]
    const result = plain.resolveFileSync(importer, request)
    if (result.path !== undefined) return result
    const alias = aliased.resolveFileSync(importer, request)
    return alias.path === undefined ? result : alias
  }

  /** Finds a package's package.json, whether or not the package exports it. */
  manifest(name: string, importer: string): Rolldown.ResolveResult {
    return this.#manifests.resolveFileSync(importer, `${name}/package.json`)
  }
}

const EXTENSIONS = {
  extensions: [".js", ".mjs", ".cjs", ".ts", ".mts", ".cts", ".json", ".tsx", ".jsx", ".node"],
  // A TypeScript source may import another by the name of its compiled file.
  extensionAlias: { ".js": [".js", ".ts", ".tsx"], ".mjs": [".mjs", ".mts"], ".cjs": [".cjs", ".cts"] },
}

/** Returns Node's built-in export conditions and those passed with `--conditions`. */
function conditions(): ReadonlyArray<string> {
  const inherited = (process.env["NODE_OPTIONS"] ?? "").replaceAll('"', "").split(/\s+/)
  const { values } = parseArgs({
    args: [...inherited, ...process.execArgv],
    options: { conditions: { type: "string", short: "C", multiple: true } },
    strict: false,
  })
  return ["node", "node-addons", "module-sync", ...(values.conditions ?? []).map(String)]
}
