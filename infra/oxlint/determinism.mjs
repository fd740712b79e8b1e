// oxlint plugin (ESLint's interface) that reports non-deterministic code in replicated classes. The guard in
// framework/actor catches the remaining cases at run time.
//
// - lockstep/no-ambient: no clock, randomness, timer, I/O or weak reference inside a decorated class. Methods may
//   use `Date` and `Math.random`, which the guard makes deterministic. Constructors, schemas and migrations may not.
// - lockstep/no-async: no async function or await inside a decorated class.
//
// Both take { decorators: [names] }; the default is Replicated. Only globals and imports from Node's built-in
// modules are reported, not fields, parameters or locals of the same name. A class declared with
// `mode: primaryBackup(…)` executes on one replica only, and is exempt. So is a workflow's outside effect.

/** Banned global functions. Banned constructors follow. */
const bannedCalls = new Set([
  "Date",
  "setTimeout",
  "setInterval",
  "setImmediate",
  "queueMicrotask",
  "requestAnimationFrame",
  "fetch",
])
const bannedConstructors = new Set([
  "WebSocket",
  "EventSource",
  "XMLHttpRequest",
  "Worker",
  "BroadcastChannel",
  "MessageChannel",
  "WeakRef",
  "FinalizationRegistry",
])
/** Global object → pattern of its banned members. */
const bannedMembers = new Map([
  ["Date", /^now$/],
  ["Math", /^random$/],
  ["performance", /^(now|timeOrigin|mark|measure)$/],
  ["crypto", /^(random|getRandom|generate|prng|pseudoRandom)/],
  [
    "process",
    /^(hrtime|uptime|nextTick|env|pid|ppid|cwd|argv|cpuUsage|memoryUsage|resourceUsage|availableMemory|exit|abort|kill)$/,
  ],
  ["Atomics", /^(wait|waitAsync|notify)$/],
  ["Temporal", /^Now$/],
  ["AbortSignal", /^timeout$/],
])
/** Node module → the global object whose rules apply to it, or null if every call is banned. */
const modules = new Map([
  ["crypto", "crypto"],
  ["perf_hooks", "performance"],
  ["process", "process"],
  ["timers", null],
  ["timers/promises", null],
  ["fs", null],
  ["fs/promises", null],
  ["net", null],
  ["dns", null],
  ["dgram", null],
  ["http", null],
  ["https", null],
  ["os", null],
  ["child_process", null],
  ["worker_threads", null],
])
/** The banned names that are deterministic in a method. */
const allowedInMethods = /(^|[. ])(Date\(\)|Date\.now|Math\.random)($|\.)/
const holders = new Set(["globalThis", "global", "window", "self"])

const schema = [
  {
    type: "object",
    properties: { decorators: { type: "array", items: { type: "string" } } },
    additionalProperties: false,
  },
]

const noAmbient = {
  meta: {
    type: "problem",
    docs: { description: "forbid ambient time, randomness and I/O inside replicated classes" },
    messages: {
      ambient:
        "'{{name}}' differs between replicas. Take the value from the actor context, or pass it as an argument.",
    },
    schema,
  },
  create(context) {
    const { visitor, inside } = decoratedClasses(context)
    const report = (node, name) => {
      if (allowedInMethods.test(name) && isInMethod(node)) return
      context.report({ node, messageId: "ambient", data: { name } })
    }
    const named = (node, use) => bannedName(context, node, use)
    return {
      ...visitor,
      MemberExpression(node) {
        if (!inside(node)) return
        // Report only the outermost member of a chain: process.hrtime.bigint is one report.
        if (node.parent?.type === "MemberExpression" && node.parent.object === node) return
        if (node.parent?.type === "CallExpression" && node.parent.callee === node) return
        const name = named(node, "read")
        if (name !== undefined) report(node, name)
      },
      VariableDeclarator(node) {
        if (!inside(node) || node.id.type !== "ObjectPattern" || node.init === null) return
        // const { random } = Math
        const path = pathOf(node.init)
        if (path === undefined || originOf(context, path.root, path.names[0])?.global !== true) return
        const holder = path.names.at(-1)
        for (const property of node.id.properties) {
          const key =
            property.type === "Property" ? propertyName({ ...property, property: property.key }) : undefined
          if (key !== undefined && bannedMembers.get(holder)?.test(key)) report(property, `${holder}.${key}`)
        }
      },
      CallExpression(node) {
        if (!inside(node)) return
        const name = named(node.callee, "call")
        if (name !== undefined) report(node, name)
      },
      NewExpression(node) {
        if (!inside(node)) return
        const path = pathOf(node.callee)
        if (path === undefined || originOf(context, path.root, path.names[0])?.global !== true) return
        if (path.names.at(-1) === "Date" && path.names.slice(0, -1).every((name) => holders.has(name))) {
          if (node.arguments.length === 0) report(node, "new Date()")
          return
        }
        const name = named(node.callee, "new")
        if (name !== undefined) report(node, name)
      },
    }
  },
}

const noAsync = {
  meta: {
    type: "problem",
    docs: { description: "forbid async and await inside replicated classes" },
    messages: {
      async:
        "A replicated class must be synchronous, so that every replica finishes a command before it starts the next. Remove async and await, or use primaryBackup().",
    },
    schema,
  },
  create(context) {
    const { visitor, inside } = decoratedClasses(context)
    const report = (node) => void (inside(node) && context.report({ node, messageId: "async" }))
    const whenAsync = (node) => void (node.async && report(node))
    return {
      ...visitor,
      FunctionExpression: whenAsync,
      FunctionDeclaration: whenAsync,
      ArrowFunctionExpression: whenAsync,
      AwaitExpression: report,
      ForOfStatement: (node) => void (node.await && report(node)),
      VariableDeclaration: (node) => void (node.kind === "await using" && report(node)),
    }
  },
}

export default { meta: { name: "lockstep" }, rules: { "no-ambient": noAmbient, "no-async": noAsync } }

/** Returns the banned name that `node` refers to, if any. `use` is "read", "call" or "new". */
function bannedName(context, node, use) {
  const path = pathOf(node)
  const origin = path && originOf(context, path.root, path.names[0])
  if (origin === undefined) return undefined
  return origin.module === undefined ? bannedGlobal(path.names, use) : bannedImport(path.names, origin, use)
}

function bannedImport(names, { module, imported }, use) {
  const like = modules.get(module)
  if (like === undefined) return undefined
  const members = imported === undefined ? names.slice(1) : [imported, ...names.slice(1)]
  if (like === null) return use === "call" && members.length > 0 ? names.join(".") : undefined
  // import { performance } from "node:perf_hooks", import { webcrypto } from "node:crypto"
  while (["performance", "webcrypto", "default"].includes(members[0])) members.shift()
  return members.length > 0 && bannedMembers.get(like).test(members[0]) ? names.join(".") : undefined
}

function bannedGlobal(path, use) {
  let names = path
  while (names.length > 1 && holders.has(names[0])) names = names.slice(1)
  if (names.length > 1) return bannedMembers.get(names[0])?.test(names[1]) ? names.join(".") : undefined
  if (use === "call" && bannedCalls.has(names[0])) return `${names[0]}()`
  return use === "new" && bannedConstructors.has(names[0]) ? `new ${names[0]}()` : undefined
}

/** Tracks whether the traversal is inside a class that has one of the configured decorators. */
function decoratedClasses(context) {
  const marks = new Set(context.options[0]?.decorators ?? ["Replicated"])
  const marked = (node) =>
    (node.decorators ?? []).some((decorator) => marks.has(decoratorName(decorator)) && !runsOnce(decorator))
  let depth = 0
  const enter = (node) => void (marked(node) && depth++)
  const leave = (node) => void (marked(node) && depth--)
  return {
    inside: (node) => depth > 0 && !isInEffect(node),
    visitor: {
      ClassDeclaration: enter,
      "ClassDeclaration:exit": leave,
      ClassExpression: enter,
      "ClassExpression:exit": leave,
    },
  }
}

/** Returns whether the node is part of a method's parameters or body. A constructor is not a method. */
function isInMethod(node) {
  for (let at = node; at.parent; at = at.parent)
    if (at.parent.type === "MethodDefinition" && at.parent.value === at && at.parent.kind !== "constructor")
      return true
  return false
}

/** Returns whether the node is part of the function that a generator passes to `context.run(name, effect)`. */
function isInEffect(node) {
  let isEffect = false
  for (let at = node; at.parent; at = at.parent) {
    if (isEffect && at.generator === true) return true
    const { parent } = at
    if (
      parent.type === "CallExpression" &&
      parent.arguments[1] === at &&
      at.type.endsWith("FunctionExpression")
    )
      isEffect ||= calleeName(parent) === "run"
  }
  return false
}

/** Modes in which one replica executes a command and the others receive the resulting state. */
const primaryBackup = new Set(["primaryBackup"])

/** Returns whether the decorator's `mode` option is a direct call to one of these modes. */
function runsOnce({ expression }) {
  const options = expression.type === "CallExpression" ? expression.arguments[0] : undefined
  if (options?.type !== "ObjectExpression") return false
  return options.properties.some(
    ({ type, key, value }) =>
      type === "Property" &&
      key.type === "Identifier" &&
      key.name === "mode" &&
      value.type === "CallExpression" &&
      primaryBackup.has(calleeName(value)),
  )
}

function decoratorName({ expression }) {
  return calleeName(expression)
}

/** Returns the last name in a callee or reference: `f` for both `f()` and `a.f()`. */
function calleeName(expression) {
  const callee = expression.type === "CallExpression" ? expression.callee : expression
  if (callee.type === "Identifier") return callee.name
  return callee.type === "MemberExpression" ? propertyName(callee) : undefined
}

/** Splits a.b["c"] into the names [a, b, c]. Returns undefined unless the chain starts at an identifier. */
function pathOf(node) {
  const names = []
  let at = node
  for (;;) {
    if (at.type === "ChainExpression" || at.type === "TSNonNullExpression") at = at.expression
    else if (at.type === "MemberExpression") {
      const name = propertyName(at)
      if (name === undefined) return undefined
      names.unshift(name)
      at = at.object
    } else break
  }
  return at.type === "Identifier" ? { root: at, names: [at.name, ...names] } : undefined
}

function propertyName({ computed, property }) {
  if (!computed) return property.type === "Identifier" ? property.name : undefined
  return property.type === "Literal" && typeof property.value === "string" ? property.value : undefined
}

/** Resolves a name to { global }, to { module, imported } for an import, or to undefined for a local. */
function originOf(context, node, name) {
  for (let scope = context.sourceCode.getScope(node); scope !== null; scope = scope.upper) {
    const variable = scope.set.get(name)
    if (variable === undefined || variable.defs.length === 0) continue
    const definition = variable.defs[0]
    if (definition.type !== "ImportBinding") return undefined
    const source = definition.parent.source.value
    const module = source.startsWith("node:") ? source.slice(5) : source
    const specifier = definition.node
    const imported =
      specifier.type === "ImportSpecifier" ? (specifier.imported.name ?? specifier.imported.value) : undefined
    return { module, imported }
  }
  return { global: true }
}
