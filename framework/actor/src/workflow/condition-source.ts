import type { AnyNode, CallExpression } from "acorn"
import { CURRENT_WORKFLOW_RULES } from "../earlier/workflow-rules.ts"
import { descriptorOf } from "../method-metadata.ts"
import { type PrivateMethod, privateMethodsOf } from "../private-field.ts"
import {
  contains,
  FunctionSource,
  isFunction,
  nameOf,
  nodesIn,
  targetsOf,
  textOf,
} from "./function-source.ts"

// A replay evaluates no conditions, so it would lose a condition's change of a workflow's variable. JavaScript hides
// those variables, so such a change can be found only in the condition's source. Replicas store the findings in
// histories. Change them, or the version of the parser, only with `SEMANTICS_VERSION`.

/** The changes that a condition can make, judging by its source. */
export interface ConditionSource {
  /** The name of an outer variable that it changes. Set only if the source leaves no doubt. */
  readonly changedVariable: string | undefined
  /** False if it changes only its own variables, and calls only functions that are known to read. */
  readonly mayWrite: boolean
  /** Whether it may write, and can reach a variable of its workflow. */
  readonly mayChangeVariable: boolean
}

/** Stands for a source that has not been read, and so may do anything. */
export const UNKNOWN_SOURCE: ConditionSource = {
  changedVariable: undefined,
  mayWrite: true,
  mayChangeVariable: true,
}

/** Reads a condition, and the functions that it calls, as far as the class with this prototype declares them. */
export function conditionSourceOf(
  condition: () => unknown,
  prototype: object,
  { callsPrivateMethods } = CURRENT_WORKFLOW_RULES,
): ConditionSource {
  const text = textOf(condition)
  const known = callsPrivateMethods ? knownWithPrivate : knownWithoutPrivate
  const byText = known.get(prototype) ?? new Map<string, ConditionSource>()
  const found =
    byText.get(text) ??
    readCondition(text, {
      prototype,
      privateMethods: callsPrivateMethods ? privateMethodsOf(prototype.constructor) : [],
    })
  known.set(prototype, byText.set(text, found))
  return found
}

/** By class and source. The code's size limits this cache. */
const knownWithPrivate = new WeakMap<object, Map<string, ConditionSource>>()
const knownWithoutPrivate: typeof knownWithPrivate = new WeakMap()

/** The methods of an actor's class. */
interface Owner {
  readonly prototype: object
  readonly privateMethods: ReadonlyArray<PrivateMethod>
}

function readCondition(text: string, owner: Owner): ConditionSource {
  const methods = [...methodsOf(owner.prototype), ...owner.privateMethods.map((method) => method.text)]
  const readers = methods.flatMap((method) => {
    const source = method.includes(text) ? FunctionSource.of(method) : undefined
    return source?.functionsWith(text).map((node) => new SourceReader(source, owner).read(node)) ?? []
  })
  const alone = readers.length === 0 ? FunctionSource.of(text) : undefined
  if (alone !== undefined) readers.push(new SourceReader(alone, undefined).read(alone.root))
  if (readers.length === 0) return UNKNOWN_SOURCE
  // Several conditions may have the same text.
  return {
    changedVariable: readers.every(({ changed }) => changed) ? readers[0]?.changed : undefined,
    mayWrite: readers.some(({ mayWrite }) => mayWrite),
    mayChangeVariable: readers.some(({ mayWrite, usesVariable }) => mayWrite && usesVariable),
  }
}

/** Collects the findings about a function, and about those that it calls. */
class SourceReader {
  changed: string | undefined
  mayWrite = false
  usesVariable = false
  readonly #source: FunctionSource
  /** Set if the source is a method of the actor. If not, nothing is known about `this` and the outer variables. */
  readonly #owner: Owner | undefined
  /** The functions that have been read, so that recursion ends. */
  readonly #seen: Set<unknown>

  constructor(source: FunctionSource, owner: Owner | undefined, seen = new Set<unknown>()) {
    this.#source = source
    this.#owner = owner
    this.#seen = seen
  }

  read(within: AnyNode): this {
    if (this.#seen.has(within)) return this
    this.#seen.add(within)
    for (const node of nodesIn(within)) {
      if (this.#isRunVariable(node, within)) {
        this.usesVariable = true
        this.mayWrite ||= this.#mayHaveGetters(node)
      }
      for (const target of targetsOf(node)) this.#readWrite(target, within)
      if (node.type === "MemberExpression") this.#readMethod(this.#memberOf(node)?.get)
      for (const { text } of this.#privateMethodsOf(node)) this.#readText(text)
      const isReading = node.type === "CallExpression" ? this.#readCall(node, within) : this.#isPlain(node)
      if (!isReading) this.mayWrite = true
    }
    return this
  }

  #readWrite(target: AnyNode, within: AnyNode): void {
    const root = rootOf(target)
    const isOuter = this.#isOuter(root, within)
    if (isOuter && root.type === "Identifier") this.changed ??= root.name
    // A property of a local variable may belong to an outer object.
    if (isOuter || root !== target) this.mayWrite = true
  }

  /** Returns false if the call may write in a way that this reader has not seen. */
  #readCall({ callee, arguments: [first] }: CallExpression, within: AnyNode): boolean {
    if (callee.type !== "MemberExpression") return this.#readCallee(callee, within)
    const { object } = callee
    const name = callee.computed ? undefined : nameOf(callee.property)
    if (this.#isActor(object) && this.#privateMethodsOf(callee).some(({ isAccessor }) => !isAccessor))
      return true
    if (this.#isActor(object)) return this.#readMethod(this.#memberOf(callee)?.value)
    if (this.#isGlobal(object) && nameOf(object) === "Math") return true
    if (this.#isGlobal(object) && name === "assign" && first && this.#isOuter(rootOf(first), within))
      this.#readWrite(first, within)
    // Other objects have methods of these names that only read, such as the `add` of a date.
    if (MUTATORS.has(name) && this.#isCollection(object)) {
      this.#readWrite(object, within)
      return name !== "sort" || first === undefined || this.#readCallee(first, within)
    }
    // A reader's name proves nothing about a class: the `get` of a cache writes.
    if (this.#isRunVariable(rootOf(object), within) && !this.#isData(object)) return false
    return (
      READERS.has(name) || (ITERATORS.has(name) && first !== undefined && this.#readCallee(first, within))
    )
  }

  #readCallee(callee: AnyNode, within: AnyNode): boolean {
    const value = this.#valueOf(callee)
    if (!isFunction(value)) return this.#isGlobal(callee)
    if (!contains(within, value)) this.read(value)
    return true
  }

  /** A method sees none of the workflow's variables, except as its arguments. */
  #readMethod(method: unknown): boolean {
    if (typeof method !== "function") return false
    this.#readText(textOf(method))
    return true
  }

  #readText(method: string): void {
    if (this.#seen.has(method)) return
    const source = FunctionSource.of(method)
    const seen = this.#seen.add(method)
    if (source === undefined || new SourceReader(source, this.#owner, seen).read(source.root).mayWrite)
      this.mayWrite = true
  }

  /** A class and its superclass may each have a #private method of the name that the node reads. */
  #privateMethodsOf(node: AnyNode): ReadonlyArray<PrivateMethod> {
    if (node.type !== "MemberExpression" || node.property.type !== "PrivateIdentifier") return []
    const { name } = node.property
    return this.#owner?.privateMethods.filter((method) => method.name === name) ?? []
  }

  /** Returns false for a node that runs unknown code without a call, or may advance an iterator. */
  #isPlain(node: AnyNode): boolean {
    const isStable = (iterable: AnyNode): boolean =>
      this.#isCollection(iterable) ||
      rootOf(iterable).type === "ThisExpression" ||
      iterable.type === "Literal" ||
      iterable.type === "CallExpression" // which is judged as a call
    if (node.type === "SpreadElement") return isStable(node.argument)
    if (node.type === "ForOfStatement") return isStable(node.right)
    if (node.type === "NewExpression")
      return this.#isGlobal(node.callee) && (!this.#isCollection(node) || node.arguments.every(isStable))
    return node.type !== "TaggedTemplateExpression" && node.type !== "YieldExpression"
  }

  /** The variables of a module are not the run's, and a replay would not reset them. */
  #isRunVariable(node: AnyNode, within: AnyNode): boolean {
    const mayBeOwn = this.#owner === undefined || this.#source.variableOf(node) !== undefined
    return mayBeOwn && this.#isOuter(node, within)
  }

  /** Whether the node is a collection, or a part of an argument or of a step's result. */
  #isData(node: AnyNode): boolean {
    const root = rootOf(node)
    const isArgument = this.#source.variableOf(root)?.scope === this.#source.root
    return isArgument || this.#isCollection(node) || this.#valueOf(root).type === "YieldExpression"
  }

  #mayHaveGetters(variable: AnyNode): boolean {
    const value = this.#valueOf(variable)
    if (value.type === "NewExpression") return !this.#isGlobal(value.callee)
    return nodesIn(value).some((node) => node.type === "Property" && node.kind === "get")
  }

  #isOuter(node: AnyNode, within: AnyNode): boolean {
    if (nameOf(node) === undefined || this.#isActor(node) || this.#isGlobal(node)) return false
    const variable = this.#source.variableOf(node)
    return variable === undefined || !contains(within, variable.scope)
  }

  #isActor(node: AnyNode): boolean {
    if (node.type !== "ThisExpression" || this.#owner === undefined) return false
    return this.#source.variableOf(node)?.scope === this.#source.root
  }

  #isGlobal(node: AnyNode): boolean {
    return GLOBALS.has(nameOf(node)) && this.#source.variableOf(node) === undefined
  }

  /** Whether the source shows that the node is an array, a set or a map that it has created. */
  #isCollection(node: AnyNode): boolean {
    const value = this.#valueOf(node)
    if (value.type !== "NewExpression") return value.type === "ArrayExpression"
    return this.#isGlobal(value.callee) && COLLECTIONS.has(nameOf(value.callee))
  }

  #valueOf(node: AnyNode): AnyNode {
    return this.#source.variableOf(node)?.value ?? node
  }

  #memberOf(node: AnyNode & { type: "MemberExpression" }): { get?: unknown; value?: unknown } | undefined {
    const name = this.#isActor(node.object) && !node.computed ? nameOf(node.property) : undefined
    return name === undefined ? undefined : descriptorOf(this.#owner?.prototype, name)
  }
}

/** Returns `a` for `a.b?.[c]`. */
function rootOf(node: AnyNode): AnyNode {
  if (node.type === "ChainExpression") return rootOf(node.expression)
  return node.type === "MemberExpression" ? rootOf(node.object) : node
}

/** Returns the source of each method, including those that a subclass overrides. */
function methodsOf(prototype: object | null): ReadonlyArray<string> {
  if (prototype === null) return []
  const own = Object.entries(Object.getOwnPropertyDescriptors(prototype)).flatMap(([name, { value }]) =>
    typeof value === "function" && name !== "constructor" ? [textOf(value)] : [],
  )
  return [...own, ...methodsOf(Reflect.getPrototypeOf(prototype))]
}

function setOf(words: string): ReadonlySet<unknown> {
  return new Set(words.split(" "))
}

const GLOBALS = setOf(
  "Array BigInt Boolean Date Infinity JSON Map Math NaN Number Object Set String undefined",
)
const COLLECTIONS = setOf("Array Map Set")
const MUTATORS = setOf("add clear copyWithin delete fill pop push reverse set shift sort splice unshift")
const READERS = setOf(
  "at concat endsWith entries get getTime has hasOwn includes indexOf isArray isFinite isInteger isNaN join keys now slice startsWith stringify toLowerCase toUpperCase trim values",
)
const ITERATORS = setOf("every filter find findIndex findLast flatMap forEach map reduce some toSorted")
