import type { Observer } from "@lockstep/actor"
import type { ReplicaId } from "@lockstep/core"

/** Offset of the flags field in a W3C traceparent. */
const FLAGS_AT = 53

/**
 * Returns a stub of the production tracing observer. It only gives each command a span id that is unique to
 * this replica.
 */
export function naming(replica: ReplicaId): Observer {
  let count = 0
  return {
    begin: () => ({ span: `${replica}-${++count}`, run: (command) => command(), end: () => undefined }),
    unseen: (command) => command(),
  }
}

/** Encodes a command id as a fake traceparent. Every second command is flagged as sampled. */
export function traceOf(id: string): string {
  return `${id.padEnd(FLAGS_AT)}0${id.charCodeAt(id.length - 1) % 2}`
}

/** Extracts the command id from a trace made by {@link traceOfCommandId}. */
export function idOf(trace: string): string {
  return trace.slice(0, FLAGS_AT).trimEnd()
}
