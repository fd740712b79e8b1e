import { isAbsolute, relative } from "node:path"
import type { Plugin } from "rolldown"
import { resolveTsconfig, TsconfigCache } from "rolldown/experimental"
import { type ESTree, parseSync, Visitor } from "rolldown/utils"
import { applyEdits, type Edit } from "./edits.ts"

const REMEDY = "Call the decorator's logic directly, or compile the file with tsc and import the result"

/**
 * Returns a bundler plugin for files whose tsconfig.json does not set `experimentalDecorators`. The bundler
 * compiles only experimental decorators, which Lockstep's own accept. The plugin wraps each other decorator, so
 * that it is called as a standard one. That covers classes, methods, getters and setters.
 */
export function standardDecoratorsPlugin(): Plugin {
  const tsconfigs = new TsconfigCache()
  return {
    name: "standard-decorators",
    transform(source, file) {
      if (!isAbsolute(file) || !/\.[mc]?[jt]sx?$/.test(file) || !/(^|[\s{};])@[\w$(]/.test(source))
        return null
      const { program, errors } = parseSync(file, source)
      const found = errors.length === 0 ? findOtherDecorators(program) : [] // the main compilation reports errors
      const tsconfig = found.length === 0 ? undefined : resolveTsconfig(file, tsconfigs)?.tsconfig
      if (tsconfig === undefined || tsconfig.compilerOptions.experimentalDecorators === true) return null
      const edits = found.flatMap(({ decorator: { start, end }, kind }): Array<Edit> => {
        if (!["class", "method", "getter", "setter"].includes(kind))
          this.error(
            `${relative(".", file)}:${source.slice(0, start).split("\n").length}: Lockstep cannot compile the standard decorator ${source.slice(start, end)} on this ${kind}. ${REMEDY}. If it is an experimental decorator, set "experimentalDecorators" to true in tsconfig.json.`,
          )
        return [
          { start: start + 1, end: start + 1, text: `__asStandard("${kind}", ` },
          { start: end, end, text: ")" },
        ]
      })
      return { code: `${applyEdits(source, edits)}\n${ADAPTER}`, map: null } // line numbers are unchanged
    },
  }
}

interface Use {
  readonly decorator: ESTree.Decorator
  readonly kind: string
}

/** Returns the decorators that are not imported from Lockstep, each with the kind of element that it decorates. */
function findOtherDecorators(program: ESTree.Program): ReadonlyArray<Use> {
  const own = new Set(
    program.body.flatMap((node) =>
      node.type === "ImportDeclaration" && /^lockstep(\/|$)/.test(node.source.value)
        ? node.specifiers.map(({ local }) => local.name)
        : [],
    ),
  )
  const uses: Array<Use> = []
  const add = (decorators: ReadonlyArray<ESTree.Decorator>, kind: string): void => {
    for (const decorator of decorators)
      if (!own.has(rootNameOf(decorator.expression))) uses.push({ decorator, kind })
  }
  new Visitor({
    ClassDeclaration: ({ decorators }) => add(decorators, "class"),
    ClassExpression: ({ decorators }) => add(decorators, "class expression"),
    PropertyDefinition: ({ decorators }) => add(decorators, "field"),
    AccessorProperty: ({ decorators }) => add(decorators, "accessor"),
    MethodDefinition({ decorators, key, kind }) {
      const name = kind === "get" || kind === "set" ? `${kind}ter` : "method"
      add(decorators, key.type === "PrivateIdentifier" ? `private ${name}` : name)
    },
  }).visit(program)
  return uses
}

/** Returns `a` for `a.b(c)`. */
function rootNameOf(node: ESTree.Expression): string {
  if (node.type === "CallExpression") return rootNameOf(node.callee)
  if (node.type === "MemberExpression") return rootNameOf(node.object)
  return node.type === "Identifier" ? node.name : ""
}

/** A hoisted function that turns a standard decorator into an experimental one. */
const ADAPTER = `function __asStandard(kind, decorator) {
  return (target, key, descriptor) => {
    const isStatic = typeof target === "function"
    const owner = isStatic ? target : target.constructor
    const symbol = Symbol.metadata ?? Symbol.for("Symbol.metadata")
    if (!Object.hasOwn(owner, symbol))
      Object.defineProperty(owner, symbol, { value: Object.create(owner[symbol] ?? null), configurable: true })
    const initializers = []
    const addInitializer = (initializer) => {
      if (isStatic) return void initializers.push(initializer)
      throw new TypeError("Lockstep cannot compile a standard decorator that calls addInitializer() for the instance member " + owner.name + "." + String(key) + ". ${REMEDY}.")
    }
    const context = { kind, name: key ?? owner.name, metadata: owner[symbol], addInitializer }
    const slot = { method: "value", getter: "get", setter: "set" }[kind]
    const use = kind === "setter" ? { set: (object, value) => void (object[key] = value) } : { get: (object) => object[key] }
    const member = { ...context, static: isStatic, private: false, access: { has: (object) => key in object, ...use } }
    const result = slot === undefined
      ? (decorator(target, context) ?? target)
      : { ...descriptor, [slot]: decorator(descriptor[slot], member) ?? descriptor[slot] }
    for (const initializer of initializers) initializer.call(slot === undefined ? result : owner)
    return result
  }
}`
