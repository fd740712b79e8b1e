import { type AnyNode, type Options, parseExpressionAt, Parser, tokTypes, type TokenType } from "acorn"
import { fullAncestor } from "acorn-walk"

/** A variable, a parameter, or the `this` or `arguments` of a function. */
export interface Variable {
  readonly name: string
  readonly scope: AnyNode
  /** The expression or declaration that gives the variable its only value, if there is one. */
  value: AnyNode | undefined
}

/** The syntax tree of a function or a method, with its variables. */
export class FunctionSource {
  readonly root: AnyNode
  readonly #text: string
  readonly #variables: ReadonlyMap<string, ReadonlyArray<Variable>>

  /** Returns undefined if the parser cannot read the source, as for a bound function. */
  static of(source: string): FunctionSource | undefined {
    for (const text of [`(${source})`, `({${source}})`]) {
      const expression = unlessUnreadable(() => parseExpressionAt(text, 0, OPTIONS))
      const root = nodesIn(expression).findLast(isFunction)
      if (root !== undefined) return new FunctionSource(root, text)
    }
    return undefined
  }

  private constructor(root: AnyNode, text: string) {
    this.root = root
    this.#text = text
    const variables: Array<Variable> = []
    fullAncestor(root, (node, _, ancestors) => variables.push(...declarationsOf(node, ancestors)))
    this.#variables = Map.groupBy(variables, ({ name }) => name)
    for (const variable of variables)
      if (this.#variables.get(variable.name)?.some((one) => one !== variable && one.scope === variable.scope))
        variable.value = undefined
    for (const target of nodesIn(root).flatMap(targetsOf)) {
      const variable = this.variableOf(target)
      if (variable !== undefined) variable.value = undefined
    }
  }

  /** Returns the functions in this one that have the given source. */
  functionsWith(source: string): ReadonlyArray<AnyNode> {
    const isMatch = (node: AnyNode): boolean => this.#text.slice(node.start, node.end) === source
    return nodesIn(this.root).filter((node) => isFunction(node) && isMatch(node))
  }

  /** Returns the variable that a name or `this` refers to, unless it is declared outside of this function. */
  variableOf(node: AnyNode): Variable | undefined {
    const visible = this.#variables.get(nameOf(node) ?? "")?.filter(({ scope }) => contains(scope, node))
    return visible?.toSorted((a, b) => b.scope.start - a.scope.start || a.scope.end - b.scope.end)[0]
  }
}

/** Parses only the start of its input, which Acorn's own entry points cannot do. */
export class StatementParser extends Parser {
  declare private readonly nextToken: () => void
  declare private readonly parseStatement: () => AnyNode

  /** Returns undefined if the parser cannot read the statement. */
  static firstOf(source: string): AnyNode | undefined {
    return unlessUnreadable(() => {
      const parser = new StatementParser(OPTIONS, source)
      parser.nextToken()
      return parser.parseStatement()
    })
  }
}

/** Skips the function's body, because a program reads the parameters of all methods when it starts. */
class ParameterParser extends Parser {
  declare private readonly next: () => void
  declare private readonly parseBindingList: (
    close: TokenType,
    allowEmpty: false,
    allowTrailingComma: true,
  ) => Array<AnyNode>

  static listOf(source: string): ReadonlyArray<AnyNode> {
    const parser = new ParameterParser(OPTIONS, source.slice(source.indexOf("(") + 1))
    parser.next()
    return parser.parseBindingList(tokTypes.parenR, false, true)
  }
}

/** Returns the parameters of a method. Returns none if the parser cannot read them. */
export function parametersOf(method: unknown): ReadonlyArray<AnyNode> {
  return (
    (typeof method === "function" && unlessUnreadable(() => ParameterParser.listOf(textOf(method)))) || []
  )
}

/** A member of a class, with the source of that class. */
interface ClassMember {
  readonly node: AnyNode
  readonly text: string
}

/** Returns the members of a class and its superclasses. To save time, skips a class whose source lacks `hint`. */
export function classMembersOf(owner: unknown, hint?: RegExp): ReadonlyArray<ClassMember> {
  if (typeof owner !== "function" || owner === Function.prototype) return []
  const text = textOf(owner)
  const root =
    hint?.test(text) === false ? undefined : unlessUnreadable(() => parseExpressionAt(text, 0, OPTIONS))
  const nodes = root?.type === "ClassExpression" ? root.body.body : root === undefined ? [] : [root]
  return [...nodes.map((node) => ({ node, text })), ...classMembersOf(Object.getPrototypeOf(owner), hint)]
}

/** A class that is compiled to a function has that function as its only member. */
export function isConstructor(member: AnyNode): boolean {
  return member.type === "MethodDefinition" ? member.kind === "constructor" : isFunction(member)
}

export function textOf(code: unknown): string {
  return Function.prototype.toString.call(code)
}

/** Returns a node and all nodes below it. Each comes after its children. */
export function nodesIn(root: AnyNode | undefined): ReadonlyArray<AnyNode> {
  const nodes: Array<AnyNode> = []
  if (root !== undefined) fullAncestor(root, (node) => nodes.push(node))
  return nodes
}

export function contains(outer: AnyNode, inner: Pick<AnyNode, "start" | "end">): boolean {
  return outer.start <= inner.start && inner.end <= outer.end
}

export function isFunction(node: AnyNode): node is Extract<AnyNode, { params: unknown }> {
  return "params" in node
}

/** Returns the name of a variable, or `this`. */
export function nameOf(node: AnyNode): string | undefined {
  if (node.type === "ThisExpression") return "this"
  return node.type === "Identifier" ? node.name : undefined
}

/** Returns the variables and properties that this node itself assigns or deletes. */
export function targetsOf(node: AnyNode): ReadonlyArray<AnyNode> {
  if (node.type === "UpdateExpression") return [node.argument]
  if (node.type === "UnaryExpression") return node.operator === "delete" ? [node.argument] : []
  const assigns =
    node.type === "AssignmentExpression" || node.type === "ForInStatement" || node.type === "ForOfStatement"
  return assigns && node.left.type !== "VariableDeclaration" ? leavesOf(node.left) : []
}

function declarationsOf(node: AnyNode, ancestors: ReadonlyArray<AnyNode>): ReadonlyArray<Variable> {
  const block = ancestors.findLast((one) => one !== node && BLOCKS.test(one.type)) ?? node
  if (node.type === "CatchClause") return variablesIn(node.param, node)
  if (node.type === "ClassDeclaration") return variablesIn(node.id, block)
  if (node.type === "ClassExpression") return variablesIn(node.id, node)
  if (node.type === "ClassBody") return [{ name: "this", scope: node, value: undefined }]
  if (node.type === "VariableDeclaration") {
    const scope = node.kind === "var" ? (ancestors.findLast(isFunction) ?? block) : block
    return node.declarations.flatMap(({ id, init }) => variablesIn(id, scope, init))
  }
  if (!isFunction(node)) return []
  const implicit = node.type === "ArrowFunctionExpression" ? [] : ["this", "arguments"]
  return [
    ...variablesIn(node.id, node.type === "FunctionDeclaration" ? block : node, node),
    ...node.params.flatMap((parameter) => variablesIn(parameter, node)),
    ...implicit.map((name) => ({ name, scope: node, value: undefined })),
  ]
}

function variablesIn(
  pattern: AnyNode | null | undefined,
  scope: AnyNode,
  value?: AnyNode | null,
): ReadonlyArray<Variable> {
  return leavesOf(pattern).map((leaf) => ({
    name: nameOf(leaf) ?? "",
    scope,
    value: leaf === pattern ? (value ?? undefined) : undefined,
  }))
}

function leavesOf(pattern: AnyNode | null | undefined): ReadonlyArray<AnyNode> {
  if (pattern === null || pattern === undefined) return []
  if (pattern.type === "ArrayPattern") return pattern.elements.flatMap(leavesOf)
  if (pattern.type === "ObjectPattern") return pattern.properties.flatMap(leavesOf)
  if (pattern.type === "Property") return leavesOf(pattern.value)
  if (pattern.type === "AssignmentPattern") return leavesOf(pattern.left)
  return pattern.type === "RestElement" ? leavesOf(pattern.argument) : [pattern]
}

function unlessUnreadable<Parsed>(parse: () => Parsed): Parsed | undefined {
  try {
    return parse()
  } catch (cause) {
    if (cause instanceof SyntaxError) return undefined
    throw cause
  }
}

/** The engine has accepted the source in its surroundings, which the parser does not see. */
const OPTIONS: Options = {
  ecmaVersion: "latest",
  allowImportExportEverywhere: true,
  allowSuperOutsideMethod: true,
  checkPrivateFields: false,
}
const BLOCKS = /^(?:BlockStatement|StaticBlock|SwitchStatement|For(?:In|Of)?Statement)$/
