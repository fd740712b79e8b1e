import { ActorLogPrinter, MessagingNotices } from "@lockstep/runtime"
import type { LogLine } from "lockstep/replica"
import { printStderr } from "../subcommand.ts"

const LINES_MAX = 100
/** Log events that are shown to the developer, in addition to errors. */
const PRINTED_EVENTS: ReadonlySet<string> = new Set([
  "halted",
  "rejoining",
  "mode-warning",
  "large-actor",
  "build-warning",
  "log-full",
  "log-refuses",
])

/** Prints the replicas' events that concern a developer. An event that every replica reports is printed once. */
export class EventPrinter {
  readonly #notices: MessagingNotices
  readonly #logs = new ActorLogPrinter(printStderr)
  #printed: ReadonlyArray<string> = []

  constructor(servers: string) {
    this.#notices = new MessagingNotices(servers)
  }

  take(replica: string, line: LogLine): void {
    if (this.#logs.take(replica, line)) return
    const { event, error, detail, target, seq, group } = line
    const notice = this.#notices.take(replica, line)
    if (notice !== undefined) return printStderr(notice)
    if (error === undefined && !PRINTED_EVENTS.has(event)) return
    const what = event === "actor-threw" ? `${String(target)} threw at entry ${String(seq)}` : event
    const text = [group, what, error ?? detail].filter((part) => typeof part === "string").join(": ")
    if (this.#printed.includes(text)) return
    this.#printed = [...this.#printed.slice(-LINES_MAX), text]
    printStderr(`${replica}: ${text}`)
  }
}
