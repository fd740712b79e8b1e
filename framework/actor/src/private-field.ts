/**
 * Returns the name of a private instance field of the class, such as `#balance`, which checkpoints could not
 * read. JavaScript has no reflection for these, so this scans the source of the class and its superclasses,
 * for both native declarations and compilers' downlevelled forms. Static fields and #private methods are not
 * state and are ignored.
 */
export function findPrivateField(actorClass: new () => object): string | undefined {
  for (let at: unknown = actorClass; isClass(at); at = Object.getPrototypeOf(at)) {
    const name = declaredIn(Function.prototype.toString.call(at))
    if (name !== undefined) return name
  }
  return undefined
}

function isClass(value: unknown): value is () => unknown {
  return typeof value === "function" && value !== Function.prototype
}

function declaredIn(text: string): string | undefined {
  let depth = 0
  for (const { 0: token, groups = {} } of text.matchAll(TOKEN)) {
    if (token === "{") depth++
    else if (token === "}") depth--
    // Only depth 1 declares fields. Deeper matches are in method bodies or nested classes.
    else if (groups["field"] !== undefined && depth === 1) return groups["field"]
    else if (groups["key"] !== undefined || groups["helped"] !== undefined)
      return groups["key"] ?? groups["helped"]
  }
  return undefined
}

/**
 * Matches braces and private field declarations in a class's source code. Also matches comments, strings and
 * regular expressions, so that their contents are not mistaken for declarations.
 */
const TOKEN = new RegExp(
  [
    /\/\*[^]*?\*\//, // a comment
    /\/\/[^\n]*/,
    /"(?:\\[^]|[^"\\\n])*"/, // a string
    /'(?:\\[^]|[^'\\\n])*'/,
    /`(?:\\[^]|[^`\\])*`/, // a template; nested ones match in pieces
    // a regular expression
    /(?<=(?:[(,=:[!&|?{};+\-*%~^<>]|\breturn|\bcase|\btypeof)\s*)\/(?:\\.|\[(?:\\.|[^\]\\\n])*\]|[^/\\\n])+\//,
    /[{}]/,
    /\bstatic\s+#[\p{ID_Continue}$]+/u,
    /\.\s*#[\p{ID_Continue}$]+/u, // a field access
    /(?<field>#[\p{ID_Continue}$]+)(?!\s*\(|\s+in\b|[\p{ID_Continue}$])/u,
    /(?<![.\w$])(?<key>[\w$]+)\.set\(this, /, // TypeScript's output, or a hand-written WeakMap
    // esbuild, Babel and Oxc, SWC
    /\b(?:__privateAdd|_classPrivateFieldInitSpec|_class_private_field_init)\(this, (?<helped>[\w$]+), /,
  ]
    .map(({ source }) => source)
    .join("|"),
  "gu",
)
