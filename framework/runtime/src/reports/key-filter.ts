import type { HostEvent } from "./host-event.ts"
import type { ReplicaReport } from "./replica-report.ts"

// Actors' keys and fields' values may be personal data. The code that reports something includes them, and names an actor
// in a text as `Type("key")`. These functions remove them from what a process logs, serves and traces.

const HIDDEN = "…"
/** Matches the key in `Type("key")`, and that of a `Map` in a path such as `users.get("key")`. */
const QUOTED_KEY = /(?<=\S\()"(?:[^"\\\n]|\\.)*"(?=\))/g
/** Matches the end of a run's id, which encodes its actor's key. */
const KEY_IN_RUN_ID = /(?<=\brun_[\da-f]{20}_)[\w-]+/g

export function hideKeys(text: string): string {
  return text.replaceAll(QUOTED_KEY, HIDDEN).replaceAll(KEY_IN_RUN_ID, HIDDEN)
}

/** Removes the keys from an error and its causes, in place, so that it keeps its class. */
export function hideKeysInError(error: unknown, seen = new Set<unknown>()): unknown {
  if (!(error instanceof Error) || seen.has(error)) return error
  for (const name of Object.getOwnPropertyNames(error)) {
    const value: unknown = Reflect.get(error, name)
    if (typeof value === "string") Reflect.set(error, name, hideKeys(value))
    else hideKeysInError(value, seen.add(error))
  }
  return error
}

/** The `message` and `fields` of `context.log` stay as the class has written them. */
export function hideKeysInEvent(event: HostEvent): HostEvent {
  const hidden = hideKeysIn(event)
  for (const name of ["key", "value"]) Reflect.deleteProperty(hidden, name)
  return event.event === "actor-log" ? Object.assign(hidden, { message: event.message }) : hidden
}

export function hideKeysInReport(report: ReplicaReport): ReplicaReport {
  return {
    ...report,
    salvages: report.salvages.map(hideKeysIn),
    partitions: report.partitions.map((one) =>
      Object.assign(hideKeysIn(one), {
        halted: one.halted && hideKeysIn(one.halted),
        stuck: one.stuck && hideKeysIn(one.stuck),
        quarantine: one.quarantine?.map(hideKeysIn),
      }),
    ),
  }
}

/** Returns a copy of an object whose own texts show no key. Of a `path`, only the class's field remains. */
function hideKeysIn<Part extends object>(part: Part): Part {
  const copy = { ...part }
  for (const [name, value] of Object.entries(part)) {
    if (typeof value !== "string") continue
    const text = name === "path" ? value.replace(/(?<=.)[.[<{].*/s, HIDDEN) : hideKeys(value)
    Reflect.set(copy, name, name === "key" ? HIDDEN : text)
  }
  return copy
}
