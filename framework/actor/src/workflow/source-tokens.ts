/** The token that stands for a string, a number, a regular expression or the text of a template. */
export const LITERAL = '""'

/**
 * Splits JavaScript into names, punctuators and literals, and drops comments. The source may end anywhere between two
 * tokens. A template's `${…}` becomes a pair of parentheses.
 */
export function tokensOfSource(source: string): ReadonlyArray<string> {
  const tokens: Array<string> = []
  /** For each open bracket, the token before it, or `${`. */
  const openers: Array<string | undefined> = []
  let closed: string | undefined
  let at = 0
  const take = (pattern: RegExp): string | undefined => {
    pattern.lastIndex = at
    const [text] = pattern.exec(source) ?? []
    at += text?.length ?? 0
    return text
  }
  const takeTemplateText = (): void => {
    tokens.push(LITERAL)
    if (take(TEMPLATE_TEXT)?.endsWith("${") !== true) return
    tokens.push(",", "(")
    openers.push("${")
  }
  for (take(SPACE); at < source.length; take(SPACE)) {
    const before = tokens.at(-1)
    const token =
      take(PLAIN_LITERAL) ?? (expectsOperand(before, closed) ? take(REGULAR_EXPRESSION) : undefined)
    const word = token === undefined ? (take(WORD) ?? "") : LITERAL
    if (OPENING.has(word)) openers.push(before)
    if (CLOSING.has(word)) closed = openers.pop()
    const endsSubstitution = word === "}" && closed === "${"
    if (endsSubstitution) tokens.push(")", ",")
    if (endsSubstitution || word === "`") takeTemplateText()
    else tokens.push(word)
  }
  return tokens
}

export const OPENING: ReadonlySet<unknown> = new Set(["(", "[", "{"])
export const CLOSING: ReadonlySet<unknown> = new Set([")", "]", "}"])

/** Whether the token is a variable, a property or a keyword. */
export function isName(token: string | undefined): token is string {
  return token !== undefined && /^[#$_\p{ID_Start}]/u.test(token)
}

/** Tells the start of a regular expression from a division. `closed` precedes the bracket that was closed last. */
function expectsOperand(before: string | undefined, closed: string | undefined): boolean {
  if (before === ")") return closed === "if" || closed === "while" || closed === "for"
  if (isName(before)) return /^(?:return|yield|typeof|void|case|in|of|else|do|throw)$/.test(before)
  return ![LITERAL, "]", "++", "--"].includes(before ?? "")
}

const SPACE = /(?:\s|\/\/.*|\/\*[^]*?\*\/)*/y
const PLAIN_LITERAL = /"(?:\\[^]|[^"\\\n])*"|'(?:\\[^]|[^'\\\n])*'|\.?\d[\w.]*/y
const REGULAR_EXPRESSION = /\/(?:\\.|\[(?:\\.|[^\]\\\n])*\]|[^/\\[\n])+\/\w*/y
const TEMPLATE_TEXT = /(?:\\[^]|[^\\])*?(?:`|\$\{|$)/y
const WORD =
  /[#$\p{ID_Continue}]+|\.\.\.|\?\.(?!\d)|=>|\+\+|--|[=!]==?|(?:\*\*|<<|>>>?|&&|\|\||\?\?|[-+*/%&|^<>])=?|[^]/uy
