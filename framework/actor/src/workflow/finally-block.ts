import type { Debugger, Session } from "node:inspector"
import { contains, nodesIn, StatementParser } from "./function-source.ts"

// A cancellation is thrown at a `yield*`, and would skip the rest of a `finally` block. JavaScript cannot ask a
// generator whether it is in one. The answer therefore comes from its stack and its source, which all replicas share.
//
// A function whose source cannot be read counts as having no `finally` block. The opposite answer could put off a
// cancellation for ever. Replicas agree on it: the parser's failures depend only on the code, and a process without
// an inspector has a different build.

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
    return this.#frames.some(isInFinally)
  }
}

function sendLockstepProbe(generator: Iterator<unknown>, probe: StackProbe): void {
  generator.next(probe)
}

/** By script and position. The code's size limits both caches. */
const answers = new Map<string, boolean>()
const scripts = new Map<string, Script | undefined>()

function isInFinally(frame: NodeJS.CallSite): boolean {
  if (frame.getLineNumber() === null) return false // a built-in function
  const hash = frame.getScriptHash()
  if (!scripts.has(hash)) scripts.set(hash, scriptOf(hash))
  const script = scripts.get(hash)
  const place = `${hash} ${frame.getPosition()}`
  const answer = answers.get(place) ?? (script !== undefined && waitsInFinally(frame, script))
  answers.set(place, answer)
  return answer
}

/** Parses only the frame's function, because its script may be a large bundle. A method gets the head of a function. */
function waitsInFinally(frame: NodeJS.CallSite, script: Script): boolean {
  const head = "function* method"
  const parameters = script.source.indexOf("(", startOf(frame, script))
  const at = head.length + frame.getPosition() - parameters
  return nodesIn(StatementParser.firstOf(head + script.source.slice(parameters))).some(
    (node) =>
      node.type === "TryStatement" && node.finalizer && contains(node.finalizer, { start: at, end: at + 1 }),
  )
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
