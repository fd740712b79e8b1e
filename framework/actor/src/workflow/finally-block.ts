import type { Debugger, Session } from "node:inspector"
import type { AnyNode, TryStatement } from "acorn"
import { contains, isFunction, nodesIn, StatementParser } from "./function-source.ts"

// A cancellation is thrown at a `yield*`, and would skip the rest of a `finally` block. JavaScript cannot ask a
// generator whether it is in one. The answer therefore comes from its stack and its source, which all replicas share.
//
// A function whose source cannot be read counts as having a `catch`, and no `finally` block. The opposite answers
// could keep an error from its handler, or put off a cancellation for ever. Replicas agree on it: the parser's
// failures depend only on the code, and a process without an inspector has a different build.

/** Sent to a waiting generator in place of a result. The step at which it waits notes the stack, and waits on. */
export class StackProbe {
  #frames: ReadonlyArray<NodeJS.CallSite> = []

  /** Unlike `instanceof`, this test does not run the traps of a proxy. */
  static is(input: unknown): input is StackProbe {
    return typeof input === "object" && input !== null && #frames in input
  }

  /** Runs none of the generator's code, because `yield*` passes the probe on. */
  sendTo(generator: Iterator<unknown>): void {
    sendLockstepProbe(generator, this)
  }

  /** Notes the frames between the generator's caller and `step`. */
  capture(step: () => unknown): void {
    const before = {
      prepareStackTrace: Reflect.get(Error, "prepareStackTrace"),
      stackTraceLimit: Error.stackTraceLimit,
    }
    const holder = { stack: this.#frames }
    try {
      Object.assign(Error, {
        stackTraceLimit: Infinity,
        prepareStackTrace: (_: unknown, all: unknown) => all,
      })
      Error.captureStackTrace(holder, step)
      const end = holder.stack.findIndex((frame) => frame.getFunctionName() === sendLockstepProbe.name)
      this.#frames = holder.stack.slice(0, end)
    } finally {
      Object.assign(Error, before)
    }
  }

  /** Whether the generator, or one to which it delegates, waits inside a `finally` block. */
  get isInFinally(): boolean {
    return this.#frames.map(placeOf).some(({ isInFinally }) => isInFinally)
  }

  /** Whether it waits inside a `catch` or `finally` block, so that an earlier error may be on its way. */
  get isCleaningUp(): boolean {
    return this.#frames.map(placeOf).some(({ isInCatch, isInFinally }) => isInCatch || isInFinally)
  }

  /** Whether an error at this point would run a `finally` block, and then leave the generator. */
  get throwsThroughFinally(): boolean {
    const places = this.#frames.map(placeOf)
    return places.some(({ hasFinally }) => hasFinally) && !places.some(({ mayCatch }) => mayCatch)
  }
}

function sendLockstepProbe(generator: Iterator<unknown>, probe: StackProbe): void {
  generator.next(probe)
}

/** The `try` statements around the point at which one function waits. */
interface Place {
  readonly isInCatch: boolean
  readonly isInFinally: boolean
  /** Whether an error at this point runs a `finally` block. */
  readonly hasFinally: boolean
  /** Whether the function may keep such an error from its caller. */
  readonly mayCatch: boolean
}

const BUILT_IN: Place = { isInCatch: false, isInFinally: false, hasFinally: false, mayCatch: false }
const UNREADABLE: Place = { ...BUILT_IN, mayCatch: true }

/** By script and position. The code's size limits both caches. */
const places = new Map<string, Place>()
const scripts = new Map<string, Script | undefined>()

function placeOf(frame: NodeJS.CallSite): Place {
  if (frame.getLineNumber() === null) return BUILT_IN
  const hash = frame.getScriptHash()
  if (!scripts.has(hash)) scripts.set(hash, scriptOf(hash))
  const script = scripts.get(hash)
  const key = `${hash} ${frame.getPosition()}`
  const place = places.get(key) ?? (script === undefined ? UNREADABLE : parsePlace(frame, script))
  places.set(key, place)
  return place
}

/** Parses only the frame's function, because its script may be a large bundle. A method gets the head of a function. */
function parsePlace(frame: NodeJS.CallSite, script: Script): Place {
  const head = "function* method"
  const parameters = script.source.indexOf("(", startOf(frame, script))
  const at = head.length + frame.getPosition() - parameters
  const root = StatementParser.firstOf(head + script.source.slice(parameters))
  const isIn = (node: AnyNode | null | undefined): boolean =>
    node !== null && node !== undefined && contains(node, { start: at, end: at + 1 })
  if (!isIn(root)) return UNREADABLE
  const around = nodesIn(root).filter(
    (node): node is TryStatement => node.type === "TryStatement" && isIn(node),
  )
  const ahead = around.flatMap(({ finalizer }) => (finalizer && !isIn(finalizer) ? [finalizer] : []))
  return {
    isInCatch: around.some(({ handler }) => isIn(handler)),
    isInFinally: around.some(({ finalizer }) => isIn(finalizer)),
    hasFinally: ahead.length > 0,
    mayCatch: around.some(({ block, handler }) => handler && isIn(block)) || ahead.some(mayDropError),
  }
}

/** A jump out of a `finally` block drops the error that is on its way. */
function mayDropError(finalizer: AnyNode): boolean {
  const nodes = nodesIn(finalizer)
  return nodes.some(
    (node) =>
      /^(?:Return|Break|Continue)Statement$/.test(node.type) && !nodes.some((outer) => staysIn(node, outer)),
  )
}

function staysIn(jump: AnyNode, outer: AnyNode): boolean {
  const endsAtLoop = "label" in jump && jump.label === null && /^(?:For|While|DoWhile)/.test(outer.type)
  return contains(outer, jump) && (isFunction(outer) || endsAtLoop)
}

/** Returns the offset of the frame's function in its script. */
function startOf(frame: NodeJS.CallSite, { source, startLine, startColumn }: Script): number {
  const line = (frame.getEnclosingLineNumber() ?? 1) - 1 - startLine
  const column = (frame.getEnclosingColumnNumber() ?? 1) - 1 - (line === 0 ? startColumn : 0)
  const lineEnd = /\r\n|[\n\r\u2028\u2029]/g
  for (let i = 0; i < line; i++) lineEnd.test(source)
  return lineEnd.lastIndex + column
}

interface Script extends Pick<Debugger.ScriptParsedEventDataType, "startLine" | "startColumn"> {
  readonly source: string
}

/** Only the inspector has the source as it runs, after any compilation in memory. */
function scriptOf(hash: string): Script | undefined {
  const session = connectInspector()
  if (session === undefined) return undefined
  const found: Array<Debugger.ScriptParsedEventDataType> = []
  let script: Script | undefined
  session.on("Debugger.scriptParsed", ({ params }) => params.hash === hash && found.push(params))
  session.post("Debugger.enable")
  for (const { scriptId, startLine, startColumn } of found.slice(0, 1))
    session.post("Debugger.getScriptSource", { scriptId }, (error, result) => {
      if (error === null) script = { source: result.scriptSource, startLine, startColumn }
    })
  session.disconnect()
  return script
}

/** False under Node's permission model, for example. Such a process cannot see `finally` blocks. */
export function hasInspector(): boolean {
  const session = connectInspector()
  session?.disconnect()
  return session !== undefined
}

function connectInspector(): Session | undefined {
  try {
    const session = new (process.getBuiltinModule("node:inspector").Session)()
    session.connect()
    return session
  } catch {
    return undefined
  }
}
