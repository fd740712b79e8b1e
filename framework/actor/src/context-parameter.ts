import type { AnyNode } from "acorn"
import { COMMAND_CONTEXT_MEMBERS } from "./context-members.ts"
import { CONTEXT_NAME, type ContextParameterClassification, DISTINCT_MEMBERS } from "./context-usage.ts"
import { FunctionSource, nameOf, nodesIn, parametersOf, textOf } from "./workflow/function-source.ts"

// The context's arrival decides outcomes that replicas vote on. Change it only with `SEMANTICS_VERSION`.

/**
 * Classifies the last parameter by its declaration, where its `usage` has not shown the context. Without schemas, a
 * caller may still pass an argument of its own there.
 */
export function classifyDeclaredParameter(
  method: unknown,
  index: number,
  { usage, hasSchemas }: { readonly usage: ContextParameterClassification; readonly hasSchemas: boolean },
): ContextParameterClassification {
  const parameter = usage === "argument" ? parametersOf(method)[index] : undefined
  if (parameter === undefined) return usage
  const name = nameOf(parameter)
  const isContext =
    name === undefined
      ? parameter.type === "ObjectPattern" && (hasSchemas || areContextMembers(keysOf(parameter)))
      : DECLARED_NAME.test(name) || ((hasSchemas || name.length <= 2) && readsOnlyContext(method, name))
  return !isContext ? usage : hasSchemas ? "context" : "optional"
}

/** A parameter, as the source of its method declares it. */
interface SourceParameter {
  /** Undefined for a destructured or rest parameter. */
  readonly name: string | undefined
  readonly kind: "plain" | "default" | "rest"
  /** Whether its name or its destructured fields are those of the context. */
  readonly isContext: boolean
}

export function sourceParametersOf(method: unknown): ReadonlyArray<SourceParameter> {
  return parametersOf(method).map((node) => {
    const target = node.type === "AssignmentPattern" ? node.left : node
    const name = nameOf(target)
    return {
      name,
      kind: node.type === "RestElement" ? "rest" : target === node ? "plain" : "default",
      isContext: CONTEXT_NAME.test(name ?? "") || keysOf(target).some((key) => DISTINCT_MEMBERS.has(key)),
    }
  })
}

/** A compiler adds a prefix or a number to a name that shadows another. */
const DECLARED_NAME = /^_?(?:context|ctx)[$_]?\d*$/
/** A method without any of these words needs no parser. */
const MEMBER_NAME = new RegExp(`\\b(?:${COMMAND_CONTEXT_MEMBERS.join("|")})\\b`)

/** Stands in for a name that a minifier has removed: the method reads members of the context, or hands it on. */
function readsOnlyContext(method: unknown, name: string): boolean {
  const text = textOf(method)
  const source = MEMBER_NAME.test(text) ? FunctionSource.of(text) : undefined
  const isParameter = (node: AnyNode | null | undefined): boolean =>
    node?.type === "Identifier" && node.name === name && source?.variableOf(node)?.scope === source?.root
  const members: Array<string> = []
  let otherUses = -1 // its declaration is no use
  for (const node of nodesIn(source?.root)) {
    if (isParameter(node)) otherUses++
    else if (node.type === "CallExpression") otherUses -= node.arguments.filter(isParameter).length
    else if (node.type === "MemberExpression" && isParameter(node.object) && !node.optional) {
      otherUses--
      members.push(keyOf(node.property, node))
    } else if (
      node.type === "VariableDeclarator" &&
      isParameter(node.init) &&
      node.id.type === "ObjectPattern"
    ) {
      otherUses--
      members.push(...keysOf(node.id))
    }
  }
  return otherUses === 0 && areContextMembers(members)
}

function areContextMembers(names: ReadonlyArray<string>): boolean {
  return names.length > 0 && names.every((name) => COMMAND_CONTEXT_MEMBERS.includes(name))
}

function keysOf(pattern: AnyNode): ReadonlyArray<string> {
  if (pattern.type !== "ObjectPattern") return []
  return pattern.properties.flatMap((one) => (one.type === "Property" ? keyOf(one.key, one) : []))
}

function keyOf(key: AnyNode, { computed }: { readonly computed: boolean }): string {
  return key.type === "Literal" ? String(key.value) : computed ? "" : (nameOf(key) ?? "")
}
