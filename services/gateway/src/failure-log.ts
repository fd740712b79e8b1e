import { inspect } from "node:util"
import { ActorError } from "lockstep"
import type { FailedRequest, GatewayOptions } from "./options.ts"
import { Refusal } from "./problem.ts"

export type FailureListener = (error: unknown, request: FailedRequest) => void

/** Returns `onError` or its default. The result never throws, and reports a Refusal's cause in its place. */
export function failureListenerOf({
  connect,
  onError = logFailures(connect),
}: GatewayOptions): FailureListener {
  return (error, request) => {
    try {
      onError(error instanceof Refusal ? (error.cause ?? error) : error, request)
    } catch (cause) {
      process.emitWarning(`The gateway's onError threw: ${inspect(cause)}`)
    }
  }
}

const LINES_PER_SECOND_MAX = 10

/** Writes to stderr. An outage fails every request, so the number of lines has a limit. */
function logFailures({ traceKeys }: GatewayOptions["connect"]): FailureListener {
  let [second, count] = [0, 0]
  return (error, { status, caller, target }) => {
    const now = Math.floor(performance.now() / 1000)
    count = now === second ? count + 1 : 1
    second = now
    if (count > LINES_PER_SECOND_MAX) return
    const isExpected = error instanceof Error && (status !== 500 || "_tag" in error)
    const subject = [status, target, caller && `for ${caller}`].filter(Boolean).join(" ")
    const text = isExpected ? error.message : inspect(error)
    const shown = traceKeys === true ? text : withoutData(error, text)
    process.stderr.write(printableLines(`lockstep gateway: ${subject}: ${shown}\n`))
  }
}

/** Removes actors' keys from an error's text. The message of an actor's failure may also quote its state. */
function withoutData(error: unknown, text: string): string {
  if (error instanceof ActorError) return `the actor failed with ${error.code}`
  return text.replaceAll(/\("(?:[^"\\]|\\.)*"\)|(?<=\brun_[\da-f]{20}_)[\w-]+/g, (key) =>
    key.startsWith("(") ? "(…)" : "…",
  )
}

/** Makes text safe for a terminal. Control characters become escapes such as `\u001b`, except line breaks and tabs. */
function printableLines(text: string): string {
  return text
    .replaceAll("\r\n", "\n")
    .replaceAll(
      /(?![\n\t])[\p{Cc}\p{Cs}\p{Bidi_Control}\u2028\u2029]/gu,
      (one) => `\\u${one.charCodeAt(0).toString(16).padStart(4, "0")}`,
    )
}
