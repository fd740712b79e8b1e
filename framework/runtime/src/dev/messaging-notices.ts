/** The fields of an event, or of its line in a replica's output. */
type EventFields = { readonly event: string } & { readonly [name in Field]?: unknown }
type Field =
  | "group"
  | "letter"
  | "sender"
  | "target"
  | "code"
  | "to"
  | "detail"
  | "effect"
  | "attempt"
  | "error"

const TEXTS_MAX = 1000

/** @internal Describes dead letters, stalls and failed effects to a developer once, whichever replicas report them. */
export class MessagingNotices {
  readonly #serversFlag: string
  /** How often each replica has reported each recent text. */
  readonly #counts = new Map<string, Map<string, number>>()

  /** `servers` is the URL of the development server. */
  constructor(servers: string) {
    this.#serversFlag = `--servers ${servers}`
  }

  /** Returns undefined for another kind of event, and if another replica has reported this one before. */
  take(replica: string, event: EventFields): string | undefined {
    if (event.event === "effect-failed") return describeFailedAttempt(event) // only its runner reports it
    const text = this.#textOf(event)
    if (text === undefined) return undefined
    const key = `${String(event.group)} ${text}`
    const counts = this.#counts.get(key) ?? new Map<string, number>()
    const printed = Math.max(0, ...counts.values())
    const count = (counts.get(replica) ?? 0) + 1
    this.#counts.set(key, counts.set(replica, count))
    if (this.#counts.size > TEXTS_MAX) this.#counts.delete(this.#counts.keys().next().value ?? "")
    return count > printed ? text.replaceAll(/\p{Cc}/gu, " ") : undefined
  }

  #textOf({ event, letter, sender, target, code, to }: EventFields): string | undefined {
    if (event === "dead-letter")
      return `A message from ${String(sender)} to ${String(target)} failed with ${String(code)}, and is now dead letter ${String(letter)}. See: lockstep dead-letters ${this.#serversFlag}`
    if (event === "channel-stalled")
      return `The channel to ${String(to)} has stalled. See: lockstep channels ${this.#serversFlag}`
    return event === "channel-resumed" ? `The channel to ${String(to)} delivers again.` : undefined
  }
}

/** Describes an `effect-failed` event. The error's lines are indented, so that none can pass for another message. */
export function describeFailedAttempt({
  target,
  effect,
  attempt,
  error,
}: Omit<EventFields, "event">): string {
  return `Attempt ${String(attempt)} of the effect ${JSON.stringify(effect)} in ${String(target)} failed: ${String(error)}`
    .replaceAll("\n", "\n  ")
    .replaceAll(/[^\P{Cc}\n]/gu, " ")
}
