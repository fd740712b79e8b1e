import type { Debugger } from "node:inspector"
import { invariant } from "@lockstep/core"
import { CLOSING, OPENING, tokensOfSource } from "./source-tokens.ts"

// A cancellation is thrown at a `yield*`, and would skip the rest of a `finally` block. JavaScript cannot ask a
// generator whether it is in one. The answer therefore comes from its stack and its source, which all replicas share.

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
const scripts = new Map<string, Script>()

function isInFinally(frame: NodeJS.CallSite): boolean {
  if (frame.getLineNumber() === null) return false // a built-in function
  const place = `${frame.getScriptHash()} ${frame.getPosition()}`
  const answer = answers.get(place) ?? endsInFinally(sourceBefore(frame))
  answers.set(place, answer)
  return answer
}

function endsInFinally(source: string): boolean {
  const tokens = tokensOfSource(source)
  const blocks: Array<boolean> = []
  for (const [at, token] of tokens.entries())
    if (OPENING.has(token)) blocks.push(token === "{" && tokens[at - 1] === "finally")
    else if (CLOSING.has(token)) blocks.pop()
  return blocks.includes(true)
}

/** Returns the source of the frame's function, up to the frame's position. */
function sourceBefore(frame: NodeJS.CallSite): string {
  const { source, startLine, startColumn } = scriptOf(frame.getScriptHash())
  const line = (frame.getEnclosingLineNumber() ?? 1) - 1 - startLine
  const column = (frame.getEnclosingColumnNumber() ?? 1) - 1 - (line === 0 ? startColumn : 0)
  const lines = source.slice(0, frame.getPosition()).split(/\r\n|[\n\r\u2028\u2029]/)
  return lines.slice(line).join("\n").slice(column)
}

interface Script extends Pick<Debugger.ScriptParsedEventDataType, "startLine" | "startColumn"> {
  readonly source: string
}

/** Only the inspector has the source as it runs, after any compilation in memory. */
function scriptOf(hash: string): Script {
  const known = scripts.get(hash)
  if (known !== undefined) return known
  const session = new (process.getBuiltinModule("node:inspector").Session)()
  const found: Array<Debugger.ScriptParsedEventDataType> = []
  session.connect()
  try {
    session.on("Debugger.scriptParsed", ({ params }) => params.hash === hash && found.push(params))
    session.post("Debugger.enable")
    for (const { scriptId, startLine, startColumn } of found.slice(0, 1))
      session.post("Debugger.getScriptSource", { scriptId }, (error, result) => {
        if (error === null) scripts.set(hash, { source: result.scriptSource, startLine, startColumn })
      })
  } finally {
    session.disconnect()
  }
  const script = scripts.get(hash)
  invariant(script !== undefined, "the inspector has the source of a workflow that is running")
  return script
}
