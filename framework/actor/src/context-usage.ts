// Under rules up to 4, this guess alone decides which methods get the context. Their logs depend on its mistakes too,
// including those of its tokeniser, so it must not change. Later rules add to it in `context-parameter.ts`.

/**
 * A guess at whether a method's last parameter receives the `ActorContext`. Parameter types are erased at run
 * time, so the guess is based on the method's source code.
 *
 * - `"context"`: the parameter is named like the context and is used like the context.
 * - `"either"`: the evidence is inconclusive. For example, only the name or only the usage suggests the
 *   context, or the parameter is unused.
 * - `"optional"`: the parameter is declared like the context, but may be used like an argument.
 * - `"unknown"`: the method only passes the parameter to other functions.
 * - `"argument"`: the method uses the parameter in a way that rules out the context.
 */
export type ContextParameterClassification = "context" | "either" | "optional" | "unknown" | "argument"

/** The class that declares a method. */
interface MethodOwner {
  readonly prototype: object
  readonly messaging: boolean
}

/**
 * Infers whether the method's parameter at `index` receives the `ActorContext` or an ordinary argument.
 * Inspects the parameter's name and uses in the method's source code. If the method passes the parameter to a
 * helper method of the class, may inspect that helper too.
 */
export function classifyContextParameter(
  method: unknown,
  index: number,
  owner: MethodOwner,
  depth = 0,
): ContextParameterClassification {
  if (typeof method !== "function" || depth > HELPER_DEPTH_MAX) return "unknown"
  const tokens = withLoggersMarked(tokensOf(Function.prototype.toString.call(method)))
  const { items, end } = listAt(tokens, tokens.indexOf("("))
  const parameter = items[index] ?? []
  const [name] = parameter
  if (name === undefined || name === "...") return "either"
  // Without messaging, `missed` is more likely a property of an argument.
  const isDistinct = (member: string): boolean =>
    DISTINCT_MEMBERS.has(member) || (owner.messaging && member === "missed")
  const roleOfMembers = (members: ReadonlyArray<string>): ContextParameterClassification =>
    members.every((member) => isDistinct(member) || COMMON_MEMBERS.has(member)) ? "either" : "argument"
  if (name === "{") return roleOfMembers(keysAt(parameter, 0))
  if (name === "[") return "argument"
  const uses = [...tokens.keys()]
    .filter((at) => at > end && tokens[at] === name && isVariable(tokens, at))
    .map((at) => useAt(tokens, at))
  const members = uses.flatMap((use) => use.members ?? [])
  const readsContext = members.some(isDistinct)
  const readsOthers = roleOfMembers(members) === "argument"
  if (CONTEXT_NAME.test(name)) {
    if (readsOthers) return readsContext ? "either" : "argument"
    return readsContext ? "context" : "either"
  }
  if (readsContext) return "either"
  if (readsOthers || parameter.length > 1 || uses.some((use) => !use.members && !use.call)) return "argument"
  // A minified name carries no information.
  if (members.length > 0 || uses.length === 0 || name.length <= 2) return "either"
  const roles = uses.map(({ call }) =>
    call?.helper === undefined
      ? "unknown"
      : classifyContextParameter(Reflect.get(owner.prototype, call.helper), call.index, owner, depth + 1),
  )
  if (roles.includes("argument")) return "argument"
  return roles.every((role) => role === "unknown") ? "unknown" : "either"
}

export const CONTEXT_NAME = /context|ctx/i
/**
 * Property names of `ActorContext` that ordinary arguments rarely have. If a method reads one of these
 * properties from a parameter, the parameter is probably the context.
 */
export const DISTINCT_MEMBERS: ReadonlySet<string> = new Set([
  "now",
  "seq",
  "caller",
  "callerName",
  "random",
  "uuid",
  "send()",
  "cancel()",
  "emit()",
  "delete()",
  "inject()",
  "log()",
])
const COMMON_MEMBERS: ReadonlySet<string> = new Set(["id", "key"])
const HELPER_DEPTH_MAX = 4

type Tokens = ReadonlyArray<string>

/** One use of a variable: a property read, an argument of a call, or neither. */
interface Use {
  readonly members?: ReadonlyArray<string>
  readonly call?: { readonly helper: string | undefined; readonly index: number }
}

function useAt(tokens: Tokens, at: number): Use {
  const [before = "", after = "", member] = [tokens[at - 1], tokens[at + 1], memberAt(tokens, at + 2)]
  // `coupon?.id` suggests an optional argument, not the context.
  if (after === "." || (after === "?." && member !== "id" && member !== "key")) return { members: [member] }
  if (before === "=" && tokens[at - 2] === "}") return { members: keysAt(tokens, openingOf(tokens, at - 2)) }
  if (!"(,".includes(before) || !"),".includes(after)) return {}
  const open = openingOf(tokens, at)
  const callee = tokens[open - 1] ?? ""
  if (tokens[open] !== "(" || ["if", "while", "switch", "push", "add", "set"].includes(callee)) return {}
  const index = listAt([...tokens.slice(open, at + 1), ")"], 0).items.length - 1
  return { call: { helper: tokens[open - 3] === "this" ? callee : undefined, index } }
}

/** Returns a property's name, with `()` if it is called like a method of the context that plain data lacks. */
function memberAt(tokens: Tokens, at: number): string {
  const [name = "", open, first] = tokens.slice(at, at + 3)
  const isCalled = open === "(" && (name !== "delete" || first === ")") // a Map's `delete` takes a key
  return isCalled && DISTINCT_MEMBERS.has(`${name}()`) ? `${name}()` : name
}

/** Renames the property `log` to `log()` where the method calls it like a logger, which plain data is not. */
function withLoggersMarked(tokens: Tokens): Tokens {
  const isLogging = (at: number): boolean =>
    /^\??\.(debug|info|warn|error)\($/.test(tokens.slice(at + 1, at + 4).join(""))
  const isLogger = (name: string | undefined): boolean =>
    tokens.some((token, at) => token === name && isVariable(tokens, at) && isLogging(at))
  return tokens.map((token, at) => {
    if (token !== "log") return token
    const [before = "", after = ""] = [tokens[at - 1], tokens[at + 1]]
    const isAssigned = tokens[at - 3] === "=" && after !== "." && isLogger(tokens[at - 4])
    if (before.endsWith(".")) return isLogging(at) || isAssigned ? "log()" : token
    const isDestructured = "{,".includes(before) && ",}:".includes(after)
    return isDestructured && isLogger(after === ":" ? tokens[at + 2] : token) ? "log()" : token
  })
}

/** Whether the token at `at` refers to the variable rather than to a property of the same name. */
function isVariable(tokens: Tokens, at: number): boolean {
  const before = tokens[at - 1] ?? ""
  return before !== "." && before !== "?." && !("{,".includes(before) && tokens[at + 1] === ":")
}

function keysAt(tokens: Tokens, open: number): ReadonlyArray<string> {
  return listAt(tokens, open).items.flatMap(([key]) => key ?? [])
}

/** Returns the comma-separated items inside the bracket at `open`, and the index of the closing bracket. */
function listAt(
  tokens: Tokens,
  open: number,
): { readonly items: ReadonlyArray<Tokens>; readonly end: number } {
  const items: Array<Array<string>> = [[]]
  let end = open + 1
  for (let depth = 0; end < tokens.length; end++) {
    const token = tokens[end] ?? ""
    depth += nesting(token)
    if (depth < 0) break
    if (token === "," && depth === 0) items.push([])
    else items.at(-1)?.push(token)
  }
  return { items, end }
}

/** Returns the index of the innermost opening bracket that encloses `at`. */
function openingOf(tokens: Tokens, at: number): number {
  let open = at
  for (let depth = 0; depth <= 0 && open > 0;) depth += nesting(tokens[--open] ?? "")
  return open
}

function nesting(token: string): number {
  return "([{".includes(token) ? 1 : ")]}".includes(token) ? -1 : 0
}

/** Tokenises source code, dropping comments and the literal text of templates. */
function tokensOf(source: string): Tokens {
  return [...source.matchAll(TOKEN)].flatMap(([token]) => {
    if (/^\/[/*]/.test(token)) return []
    if (!token.startsWith("`")) return token
    return [...token.matchAll(/\$\{([^}]*)/g)].flatMap(([, code = ""]) => tokensOf(`[${code}]`))
  })
}

const TOKEN =
  /\/\*[^]*?\*\/|\/\/.*|"(?:\\[^]|[^"\\\n])*"|'(?:\\[^]|[^'\\\n])*'|`(?:\\[^]|[^`\\])*`|[#$\p{ID_Continue}]+|\.\.\.|\?\.|\S/gu
