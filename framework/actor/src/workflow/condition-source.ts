import { CLOSING, isName, LITERAL, OPENING, tokensOfSource } from "./source-tokens.ts"

// A replay evaluates no conditions, so it would lose a condition's change of a workflow's variable. JavaScript hides
// those variables, so such a change can be found only in the condition's source. Replicas store the findings in
// histories. Change them only with `SEMANTICS_VERSION`.

/** The changes that a condition can make, judging by its source. */
export interface ConditionSource {
  /** The name of an outer variable that it changes. */
  readonly changedVariable: string | undefined
  /** False if it only reads, and calls only built-in functions that read. */
  readonly mayWrite: boolean
  /** Whether it may write, and can reach an outer variable. */
  readonly mayChangeVariable: boolean
}

/** Reads a condition together with the functions that it uses, as far as its workflow's method declares them. */
export function conditionSourceOf(condition: () => unknown, workflow: () => unknown): ConditionSource {
  const source = Function.prototype.toString.call(condition)
  const bySource = known.get(workflow) ?? new Map<string, ConditionSource>()
  let read = bySource.get(source)
  if (read === undefined) {
    const around = Function.prototype.toString.call(workflow)
    read = readCondition(
      withHelpers(tokensOfSource(source), around.includes(source) ? tokensOfSource(around) : []),
    )
    known.set(workflow, bySource.set(source, read))
  }
  return read
}

/** By workflow and source. The code's size limits this cache. */
const known = new WeakMap<object, Map<string, ConditionSource>>()

type Tokens = ReadonlyArray<string>

function withHelpers(condition: Tokens, workflow: Tokens): Tokens {
  const tokens = [...condition]
  const seen = new Set([...declarationsIn(condition)].map((at) => condition[at]))
  for (const [at, name] of tokens.entries()) {
    if (!isVariable(tokens, at) || seen.has(name)) continue
    seen.add(name)
    const helper = functionNamed(name, workflow)
    if (helper.length > 0) tokens.push(";", ...helper)
  }
  return tokens
}

/** Returns the function that the source declares under this name. Returns none if the name has a second meaning. */
function functionNamed(name: string, tokens: Tokens): Tokens {
  const [at, other] = [...declarationsIn(tokens)].filter((place) => tokens[place] === name)
  if (at === undefined || other !== undefined) return []
  if (tokens[at - 1] === "function")
    return tokens.slice(at - 1, partnerOf(tokens, partnerOf(tokens, at + 1) + 1) + 1)
  const arrow = (tokens[at + 2] === "(" ? partnerOf(tokens, at + 2) : at + 2) + 1
  if (tokens[at + 1] !== "=" || tokens[arrow] !== "=>") return []
  let end = arrow + 1
  // A statement needs no semicolon, so a name directly after an operand begins the next one.
  const beginsStatement = (): boolean =>
    isName(tokens[end]) && (endsOperand(tokens, end - 1) || OPERAND_ENDS.has(tokens[end - 1]))
  while (end < tokens.length && !EXPRESSION_ENDS.has(tokens[end]) && !beginsStatement())
    end = (OPENING.has(tokens[end]) ? partnerOf(tokens, end) : end) + 1
  return tokens.slice(at + 2, end)
}

function readCondition(tokens: Tokens): ConditionSource {
  const declared = declarationsIn(tokens)
  const locals = new Set([...declared].map((at) => tokens[at]))
  const isOuter = (at: number): boolean =>
    isVariable(tokens, at) && !locals.has(tokens[at]) && !GLOBALS.has(tokens[at])
  const places = [...tokens.keys()]
  const targets = places.flatMap((at) => targetsAt(tokens, at)).filter(({ root }) => !declared.has(root))
  const isLocalVariable = (target: Target): boolean => !target.isProperty && locals.has(tokens[target.root])
  const mayWrite = !targets.every(isLocalVariable) || places.some((at) => isUnknownCall(tokens, at, isOuter))
  const changed = targets.find(({ root }) => isOuter(root))
  return {
    changedVariable: changed && tokens[changed.root],
    mayWrite,
    mayChangeVariable: mayWrite && places.some(isOuter),
  }
}

/** Something that is written to. `root` is the position of `a` in `a.b[c]`, or -1 if no name begins it. */
interface Target {
  readonly root: number
  readonly isProperty: boolean
}

/** Returns what the operator or the method at this position writes to. */
function targetsAt(tokens: Tokens, at: number): ReadonlyArray<Target> {
  const [before, token = "", after] = [tokens[at - 1], tokens[at], tokens[at + 1]]
  const endingAt = (end: number): Target => {
    const root = rootOf(tokens, end)
    return { root, isProperty: root !== end }
  }
  if (isProperty(tokens, at)) {
    if (after !== "(") return []
    if (token === "assign" && tokens[at - 2] === "Object") return [startingAt(tokens, at + 2)]
    const receiver = { root: rootOf(tokens, at - 2), isProperty: true }
    const isWrite =
      MUTATORS.has(token) || ((token === "add" || token === "set") && isUnread(tokens, receiver.root, at))
    return isWrite ? [receiver] : []
  }
  if (token === "delete") return [startingAt(tokens, at + 1)]
  if (token === "++" || token === "--") {
    const isPrefix = isVariable(tokens, at + 1) || after === "this"
    if (!isPrefix) return [endingAt(at - 1)]
    // Between two names, only a line break would tell to which of them the operator belongs.
    return [
      before !== ")" && endsOperand(tokens, at - 1)
        ? { root: -1, isProperty: true }
        : startingAt(tokens, at + 1),
    ]
  }
  if (!ASSIGNMENT.test(token)) return []
  const open = CLOSING.has(before) ? partnerOf(tokens, at - 1) : undefined
  const isPattern = open !== undefined && (before === "}" || !endsOperand(tokens, open - 1))
  return isPattern ? bindingsIn(tokens, open).map((root) => startingAt(tokens, root)) : [endingAt(at - 1)]
}

/** Whether a method's result is dropped, or used only as a collection. An immutable value's `add` is called for it. */
function isUnread(tokens: Tokens, root: number, method: number): boolean {
  const [before, end] = [tokens[root - 1], partnerOf(tokens, method + 1)]
  if (tokens[end + 1] === ".") return tokens[end + 2] === "size"
  const parameters = tokens[root - 2] === ")" ? partnerOf(tokens, root - 2) : root - 2
  const isDropped =
    STATEMENT_STARTS.has(before) ||
    (before === "(" && !endsOperand(tokens, root - 2)) ||
    (before === "=>" && (parameters === 0 || tokens[parameters - 2] === "forEach"))
  return (
    isDropped &&
    (end === tokens.length - 1 || tokens[end + 1] === "&&" || EXPRESSION_ENDS.has(tokens[end + 1]))
  )
}

function startingAt(tokens: Tokens, root: number): Target {
  const next = tokens[root + 1] ?? ""
  return { root: next === "(" ? -1 : root, isProperty: [".", "?.", "[", "("].includes(next) }
}

/** Follows `a.b[c]` from its last token back to its first. */
function rootOf(tokens: Tokens, end: number): number {
  for (let at = end; ;)
    if (tokens[at] === "?.") at--
    else if (tokens[at] === "]") at = partnerOf(tokens, at) - 1
    else if (isProperty(tokens, at)) at -= 2
    else return endsOperand(tokens, at) && isName(tokens[at]) ? at : -1
}

/** Whether the token at this position calls code that may write. */
function isUnknownCall(tokens: Tokens, at: number, isOuter: (at: number) => boolean): boolean {
  const callee = tokens[at - 1]
  if (tokens[at] === "...") return tokens[at + 1] !== "this" // spreading may advance an iterator
  if (tokens[at] === "of") return isOuter(at + 1) // so may a loop
  if (tokens[at] === "native" && tokens[at + 1] === "code") return true // a bound function hides its source
  if (tokens[at] !== "(" || !(endsOperand(tokens, at - 1) || callee === "?.")) return false
  if (!isProperty(tokens, at - 1)) return !GLOBALS.has(callee)
  if (tokens[at - 3] === "Math") return false
  if (tokens[at - 3] === "this") return true
  // A callback is known only if it is written in place.
  const afterParameters = tokens[at + 1] === "(" ? partnerOf(tokens, at + 1) + 1 : at + 2
  return !(READERS.has(callee) || (ITERATORS.has(callee) && tokens[afterParameters] === "=>"))
}

/** Returns the positions at which the source declares a variable or a parameter. */
function declarationsIn(tokens: Tokens): ReadonlySet<number> {
  const declared: Array<number> = []
  const declare = (at: number): unknown =>
    declared.push(...(OPENING.has(tokens[at]) ? bindingsIn(tokens, at) : [at]))
  for (const [at, token] of tokens.entries()) {
    if (isProperty(tokens, at)) continue
    if (token === "=>") declare(tokens[at - 1] === ")" ? partnerOf(tokens, at - 1) : at - 1)
    else if (token === "function" || token === "catch") {
      declare(at + 1)
      if (tokens[at + 2] === "(") declare(at + 2)
    } else if (token === "const" || token === "let" || token === "var") {
      declare(at + 1)
      for (
        let next = at + 1;
        next < tokens.length && tokens[next] !== ";" && !CLOSING.has(tokens[next]);
        next++
      )
        if (OPENING.has(tokens[next])) next = partnerOf(tokens, next)
        else if (tokens[next] === ",") declare(next + 1)
    }
  }
  return new Set(declared)
}

/** Returns the positions of the names that a pattern or a list of parameters binds. */
function bindingsIn(tokens: Tokens, open: number): ReadonlyArray<number> {
  const inside = Array.from({ length: partnerOf(tokens, open) - open - 1 }, (_, i) => open + 1 + i)
  return inside.filter(
    (at) => (isVariable(tokens, at) || tokens[at] === "this") && BINDING_STARTS.has(tokens[at - 1]),
  )
}

/** Returns the position of the bracket that matches the one at `at`. */
function partnerOf(tokens: Tokens, at: number): number {
  const direction = OPENING.has(tokens[at]) ? 1 : -1
  let partner = at
  for (let depth = direction; depth !== 0 && tokens[partner] !== undefined;) {
    partner += direction
    depth += Number(OPENING.has(tokens[partner])) - Number(CLOSING.has(tokens[partner]))
  }
  return partner
}

function isProperty(tokens: Tokens, at: number): boolean {
  return isName(tokens[at]) && (tokens[at - 1] === "." || tokens[at - 1] === "?.")
}

function isVariable(tokens: Tokens, at: number): boolean {
  const isKey = tokens[at + 1] === ":" && (tokens[at - 1] === "{" || tokens[at - 1] === ",")
  return isName(tokens[at]) && !KEYWORDS.has(tokens[at]) && !isProperty(tokens, at) && !isKey
}

function endsOperand(tokens: Tokens, at: number): boolean {
  return isVariable(tokens, at) || isProperty(tokens, at) || ["this", ")", "]"].includes(tokens[at] ?? "")
}

function setOf(words: string): ReadonlySet<unknown> {
  return new Set(words.split(" "))
}

const ASSIGNMENT = /^(?:\*\*|<<|>>>?|&&|\|\||\?\?|[-+*/%&|^])?=$/
const KEYWORDS = setOf(
  "break case catch const continue default delete do else false finally for function if in instanceof let new null of return switch this throw true try typeof undefined var void while",
)
const GLOBALS = setOf("Array BigInt Boolean Date Infinity JSON Map Math NaN Number Object Set String")
const STATEMENT_STARTS = setOf("{ } ; ) else && ||")
const EXPRESSION_ENDS = setOf("; , ) ] }")
const OPERAND_ENDS = setOf(`${LITERAL} } ++ -- true false null undefined`)
const BINDING_STARTS = setOf("( [ { , : ...")
const MUTATORS = setOf("push pop shift unshift splice delete clear")
const READERS = setOf(
  "at endsWith entries get getTime has hasOwn includes indexOf isArray join keys now slice startsWith toLowerCase toUpperCase trim values",
)
const ITERATORS = setOf("every filter find findIndex findLast map reduce some")
