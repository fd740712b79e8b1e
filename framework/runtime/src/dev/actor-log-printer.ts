import type { ActorLogLine, CommandObserver } from "@lockstep/actor"
import type { HostEvent } from "../reports/host-event.ts"

type ActorLogEvent = Extract<HostEvent, { readonly event: "actor-log" }>

const COMMANDS_MAX = 10_000

/** @internal Prints each line of `context.log` once, although every replica of a state machine reports it. */
export class ActorLogPrinter {
  readonly #print: (text: string) => void
  /** How many lines each replica has reported for each recent command. */
  readonly #commands = new Map<string, PrintedCommand>()
  /** For each partition, the log position up to which commands have been printed and forgotten. */
  readonly #forgotten = new Map<string, number>()

  constructor(print: (text: string) => void) {
    this.#print = print
  }

  /** Returns false for another kind of event. */
  take(replica: string, event: { readonly event: string }): boolean {
    if (event.event !== "actor-log") return false
    const line = event as ActorLogEvent // our own format
    if (line.seq === 0 || this.#isFirstReport(replica, line)) this.#print(formatLine(line))
    return true
  }

  #isFirstReport(replica: string, { group = "", partition, seq, command }: ActorLogEvent): boolean {
    const log = `${group}/${partition}`
    const id = `${log}/${seq}/${command}`
    const known = this.#commands.get(id)
    if (known === undefined && seq <= (this.#forgotten.get(log) ?? 0)) return false
    const counts = known?.counts ?? new Map<string, number>()
    if (known === undefined) this.#remember(id, { log, seq, counts })
    const printed = Math.max(0, ...counts.values())
    const count = (counts.get(replica) ?? 0) + 1
    counts.set(replica, count)
    return count > printed
  }

  /** Forgets the older half when the map is full, but no command of the entry that is still being reported. */
  #remember(id: string, command: PrintedCommand): void {
    this.#commands.set(id, command)
    if (this.#commands.size % COMMANDS_MAX !== 0) return
    const older = [...this.#commands].slice(0, -COMMANDS_MAX / 2)
    const latest = new Map([...this.#commands.values()].map(({ log, seq }) => [log, seq]))
    for (const [oldId, { log, seq }] of older) {
      if (seq === latest.get(log)) continue
      this.#commands.delete(oldId)
      this.#forgotten.set(log, Math.max(seq, this.#forgotten.get(log) ?? 0))
    }
  }
}

interface PrintedCommand {
  readonly log: string
  readonly seq: number
  readonly counts: Map<string, number>
}

/** The observer of actors that run in memory. It prints their log to stderr, and traces nothing. */
export const PRINTING_OBSERVER: CommandObserver = {
  begin: () => ({ span: undefined, run: (command) => command(), end: () => undefined }),
  runUntraced: (command) => command(),
  log: ({ type, member, key }, line) =>
    void process.stderr.write(`${formatLine({ ...line, type, method: member, key })}\n`),
}

/** Formats a line such as `INFO  Cart("ada").add: added count=2 trace=…`. A stack follows on lines of its own. */
function formatLine(line: ActorLogLine & Pick<ActorLogEvent, "type" | "method" | "key" | "traceId">): string {
  const { level, message, fields, type, method, key, traceId } = line
  const [pairs, stacks]: [Array<string>, Array<string>] = [[], []]
  for (const [name, value] of Object.entries(fields))
    if (typeof value === "string" && value.includes("\n    at ")) stacks.push(`${name}: ${value}`)
    else pairs.push(`${name}=${JSON.stringify(value)}`)
  const actor = key === undefined ? type : `${type}(${JSON.stringify(key)})`
  const trace = traceId === undefined ? [] : [`trace=${traceId}`]
  const first = [`${level.toUpperCase().padEnd(5)} ${actor}.${method}: ${message}`, ...pairs, ...trace]
  // Indented, so that a message cannot pass for another line.
  return [first.join(" "), ...stacks]
    .join("\n")
    .replaceAll("\n", "\n  ")
    .replaceAll(/[^\P{Cc}\n]|[\p{Bidi_Control}\u2028\u2029]/gu, " ")
}
