// Reads the members and signatures of declarations, in the form in which the reference shows them.
import type { Declaration, DeclarationNode, Module, Span } from "./declarations.ts"

type NodeOf<Type extends DeclarationNode["type"]> = DeclarationNode & { readonly type: Type }
export type TypeNode = NodeOf<"TSTypeAliasDeclaration">["typeAnnotation"]
type MemberNode =
  | NodeOf<"TSInterfaceDeclaration">["body"]["body"][number]
  | NodeOf<"ClassDeclaration">["body"]["body"][number]

interface FunctionNode {
  readonly params: ReadonlyArray<NodeOf<"FunctionDeclaration">["params"][number]>
  readonly typeParameters?: Span | null | undefined
  readonly returnType?: Span | null | undefined
}

export interface Member {
  readonly name: string
  readonly doc: string
  readonly isOptional: boolean
  /** The type of a property. Undefined for a method. */
  readonly type?: string
  /** The signature of a method. Undefined for a property. */
  readonly signature?: string
}

/** One alternative of a union of object types. Its first member identifies it. */
export interface Variant {
  readonly doc: string
  readonly members: ReadonlyArray<Member>
}

const LINE_LENGTH_MAX = 100

/** Returns a function's signature without default values, wrapped if it is long. */
export function signatureOf(module: Module, name: string, node: FunctionNode): string {
  const parameters = node.params.map((parameter) => {
    const pattern = parameter.type === "AssignmentPattern" ? parameter.left : parameter
    if (pattern.type !== "Identifier" && pattern.type !== "ObjectPattern") return codeOf(module, pattern)
    const label = pattern.type === "Identifier" ? pattern.name : "options"
    const isOptional = pattern !== parameter || Boolean(pattern.optional)
    return `${label}${isOptional ? "?" : ""}${codeOf(module, pattern.typeAnnotation)}`
  })
  const [head, tail] = [name + codeOf(module, node.typeParameters), codeOf(module, node.returnType)]
  const line = `${head}(${parameters.join(", ")})${tail}`
  return line.length <= LINE_LENGTH_MAX ? line : `${head}(\n  ${parameters.join(",\n  ")},\n)${tail}`
}

/** Returns the names of the types that an interface or class extends. `Omit<A, …>` counts as `A`. */
export function basesOf({ module, node }: Declaration): ReadonlyArray<string> {
  const clauses = node.type === "TSInterfaceDeclaration" ? node.extends : []
  const superClass = node.type === "ClassDeclaration" && node.superClass !== null ? [node.superClass] : []
  return [...clauses, ...superClass].map((span) => /^(?:Omit<)?(\w+)/.exec(module.source(span))?.[1] ?? "")
}

/** Returns the public members of a declaration, then those that it inherits from bases that `isInlined`. */
export function membersOf(
  declaration: Declaration,
  isInlined: (base: Declaration) => boolean = () => true,
): ReadonlyArray<Member> {
  const { name, module, node } = declaration
  if (node.type === "TSTypeAliasDeclaration") return membersOfType(module, node.typeAnnotation)
  if (node.type !== "TSInterfaceDeclaration" && node.type !== "ClassDeclaration") return []
  // A property whose type is a type parameter is shown with the parameter's constraint.
  const bounds = new Map(
    node.typeParameters?.params.map((each) => [each.name.name, codeOf(module, each.constraint)]),
  )
  const withBound = (member: Member): Member => {
    const bound = bounds.get(member.type ?? "")
    return bound ? { ...member, type: bound } : member
  }
  const own = node.body.body.flatMap((member) => memberOf(module, member, name)).map(withBound)
  const inherited = basesOf(declaration)
    .flatMap((base) => module.resolve(base) ?? [])
    .filter(isInlined)
    .flatMap((base) => membersOf(base, isInlined))
  return firstOfEachName([...own, ...inherited])
}

/** Expands a type into the object types that it is a union of. Members that all share are repeated. */
export function variantsOf(module: Module, type: TypeNode): ReadonlyArray<Variant> {
  if (type.type === "TSParenthesizedType") return variantsOf(module, type.typeAnnotation)
  if (type.type === "TSTypeLiteral")
    return [{ doc: "", members: type.members.flatMap((member) => memberOf(module, member, "")) }]
  if (type.type === "TSUnionType")
    return type.types.flatMap((each) =>
      variantsOf(module, each).map(({ doc, members }) => ({ doc: doc || module.docOf(each), members })),
    )
  if (type.type === "TSIntersectionType")
    return type.types
      .map((part) => variantsOf(module, part))
      .reduce((left, right) =>
        left.flatMap((a) =>
          right.map((b) => ({ doc: a.doc + b.doc, members: firstOfEachName([...a.members, ...b.members]) })),
        ),
      )
  const [, pick, name = ""] = /^(Pick<)?(\w+)/.exec(module.source(type)) ?? []
  const target = module.resolve(name)
  if (target === undefined) return []
  if (target.node.type === "TSTypeAliasDeclaration")
    return variantsOf(target.module, target.node.typeAnnotation)
  const isPicked = (member: Member): boolean => !pick || module.source(type).includes(`"${member.name}"`)
  return [{ doc: "", members: membersOf(target).filter(isPicked) }]
}

/** Lists the members that all variants share, then each variant's own, marked with the variant's tag. */
function membersOfType(module: Module, type: TypeNode): ReadonlyArray<Member> {
  const variants = variantsOf(module, type)
  const isShared = ({ name, type: text }: Member): boolean =>
    variants.every(({ members }) => members.some((other) => other.name === name && other.type === text))
  const specific = variants.flatMap(({ doc, members }) => {
    const [tag, ...rest] = members.filter((member) => !isShared(member))
    if (tag === undefined) return []
    const marked = (member: Member): Member => ({
      ...member,
      doc: `With \`${tag.type}\` only. ${member.doc}`,
    })
    return [{ ...tag, doc: tag.doc || doc }, ...rest.map(marked)]
  })
  return [...specific, ...(variants[0]?.members.filter(isShared) ?? [])]
}

function memberOf(module: Module, node: MemberNode, owner: string): ReadonlyArray<Member> {
  if (!("key" in node) || node.key.type !== "Identifier" || node.computed) return []
  const { name } = node.key
  const common = { name, doc: module.docOf(node), isOptional: node.optional === true }
  const method = (label: string, value: FunctionNode): ReadonlyArray<Member> => [
    { ...common, signature: signatureOf(module, label, value) },
  ]
  if (common.doc.includes("@internal")) return []
  if (node.type === "TSMethodSignature") return method(name, node)
  if ("kind" in node) {
    if (node.kind === "get") return [{ ...common, type: codeOf(module, node.value.returnType).slice(2) }]
    if (node.kind === "method") return method(node.static ? `${owner}.${name}` : name, node.value)
    return node.value.params.length === 0 || node.accessibility ? [] : method(`new ${owner}`, node.value)
  }
  const value = "value" in node ? node.value : null
  if (value?.type === "ArrowFunctionExpression") return method(node.static ? `${owner}.${name}` : name, value)
  const annotation = node.typeAnnotation?.typeAnnotation
  // A required property with a function type, or with call signatures, is a method to the reader.
  const callable = annotation?.type === "TSTypeLiteral" ? annotation.members[0] : annotation
  if (
    !common.isOptional &&
    (callable?.type === "TSFunctionType" || callable?.type === "TSCallSignatureDeclaration")
  )
    return [{ ...common, signature: signatureOf(module, name, callable).replace(/\)=> /, "): ") }]
  const type = withoutAliases(module, codeOf(module, annotation ?? value).replace(/^\d+$/, "number"))
  return [{ ...common, type: common.isOptional ? type.replace(/ \| undefined$/, "") : type }]
}

/** Spells out branded ids and short unions of strings, whose names would tell the reader little. */
function withoutAliases(module: Module, type: string): string {
  return type.replaceAll(/(?<!")\b[A-Z]\w+/g, (name) => {
    const alias = module.resolve(name)
    if (alias?.node.type !== "TSTypeAliasDeclaration") return name
    const definition = alias.module.source(alias.node.typeAnnotation)
    return (
      /^Brand<(\w+)/.exec(definition)?.[1] ?? (/^"\w+"( \| "\w+")+$/.test(definition) ? definition : name)
    )
  })
}

function firstOfEachName(members: ReadonlyArray<Member>): ReadonlyArray<Member> {
  return members.filter(({ name }, index) => members.findIndex((other) => other.name === name) === index)
}

/** Returns source code on one line, without comments, `readonly` and namespace prefixes. */
function codeOf(module: Module, span: Span | null | undefined): string {
  if (span === null || span === undefined) return ""
  return module
    .source(span)
    .replaceAll(/\/\*[^]*?\*\/|\breadonly |\bruntime\./g, "")
    .replaceAll(/(?<=[\w>\]"])\n\s*(?=\w)/g, "; ")
    .replaceAll(/\s+/g, " ")
    .replaceAll(/(?<=[<(]) |,? (?=[>)])|^ ?\| /g, "")
}
