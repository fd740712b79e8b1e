import { statSync } from "node:fs"
import { dirname, join } from "node:path"
import { type ESTree, parseSync, Visitor } from "rolldown/utils"

/** The expressions by which a module depends on its place in the file system. A bundle moves the module. */
export interface PathUses {
  /** An `import()` or `require()` of a name that is computed at run time. */
  computedImport?: string
  /** An expression such as `import.meta.url` or `__dirname`. */
  ownPath?: string
  /** An existing file that the module names relative to its own path. */
  neighbour?: string
}

const OWN_PATH = /^(import\.meta\.(url|dirname|filename|resolve)|__dirname|__filename|_*require\.resolve)$/
/** Matches all code that may have a use. Most modules have none, and need not be parsed. */
const SUSPECT = /import\.meta\.[udfr]|__dirname|__filename|require\.resolve|(import|require)\((?!"[^"]*"\))/

/** Examines the bundled `code` of the module `file`. Returns undefined if it does not depend on its place. */
export function findPathUses(file: string, code: string): PathUses | undefined {
  if (!SUSPECT.test(code)) return undefined
  const uses: PathUses = {}
  const textOf = ({ start, end }: ESTree.Span): string => code.slice(start, end)
  const checkPath = (node: ESTree.Span): void => {
    if (OWN_PATH.test(textOf(node))) uses.ownPath = textOf(node)
  }
  const checkArguments = (all: ReadonlyArray<ESTree.Argument>): void => {
    const path = all.flatMap((one) => (one.type === "Literal" ? String(one.value) : [])).join("/")
    if (all.some((one) => OWN_PATH.test(textOf(one))) && isFile(join(dirname(file), path)))
      uses.neighbour = path
  }
  new Visitor({
    Identifier: checkPath,
    MemberExpression: checkPath,
    NewExpression: (node) => checkArguments(node.arguments),
    ImportExpression(node) {
      if (node.source.type !== "Literal") uses.computedImport = textOf(node)
    },
    CallExpression(node) {
      checkArguments(node.arguments)
      if (textOf(node.callee) === "__require" && node.arguments[0]?.type !== "Literal")
        uses.computedImport = textOf(node).slice(2)
    },
  }).visit(parseSync("module.mjs", code).program)
  return Object.keys(uses).length > 0 ? uses : undefined
}

function isFile(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isFile() === true
}
