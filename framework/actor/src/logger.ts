import { determinismGuard } from "./guard.ts"
import { type LogFields, logFieldsOf, logTextOf } from "./log-fields.ts"

/**
 * The logger of a command or query: `context.log`. A line never affects the outcome. Replays, and the second run
 * that checks determinism, log nothing. `fields` is copied at once, without calling its getters or methods. Pass
 * an Error as a field, or in place of `fields`, to log its stack.
 */
export interface ActorLogger {
  /** Logs a detail for debugging. */
  readonly debug: (message: string, fields?: object) => void
  /** Logs a normal event. */
  readonly info: (message: string, fields?: object) => void
  /** Logs a problem that the method has handled. */
  readonly warn: (message: string, fields?: object) => void
  /** Logs a failure. */
  readonly error: (message: string, fields?: object) => void
}

/** One call of a method of {@link ActorLogger}. */
export interface ActorLogLine {
  /** The name of the logger's method. */
  readonly level: keyof ActorLogger
  /** The message, cut off after 8,192 characters. */
  readonly message: string
  /** A copy of the fields as JSON data. Very large or deep values are cut off. */
  readonly fields: LogFields
}

/** Returns a logger that passes its lines to `write`, outside the determinism guard. */
export function createLogger(write: ((line: ActorLogLine) => void) | undefined): ActorLogger {
  const at =
    (level: ActorLogLine["level"]): ActorLogger["info"] =>
    (message, fields) =>
      outlet.report(() => write?.({ level, message: logTextOf(message), fields: logFieldsOf(fields) }))
  return { debug: at("debug"), info: at("info"), warn: at("warn"), error: at("error") }
}

/** Runs code that reports on a command, unless the command is being run again. Never throws. */
export const outlet = {
  report(run: () => void): void {
    try {
      run()
    } catch {
      // Other replicas may not report at all, and must reach the same outcome.
    }
  },
}

determinismGuard.admit(outlet, ["report"], ({ isSilent, original }) => (isSilent ? undefined : original()))
