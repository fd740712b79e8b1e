import type { CommandObserver } from "@lockstep/actor"
import type { ReplicaId } from "@lockstep/core"

/** Offset of the flags field in a W3C traceparent. */
const TRACE_FLAGS_OFFSET = 53

/**
 * Returns a stub of the production tracing observer. The stub records nothing. It only assigns each command a
 * span id, made of the replica's id and a counter.
 */
export function stubTracingObserver(replica: ReplicaId): CommandObserver {
  let count = 0
  return {
    begin: () => ({ span: `${replica}-${++count}`, run: (command) => command(), end: () => undefined }),
    runUntraced: (command) => command(),
  }
}

/**
 * Encodes a command id as a fake W3C traceparent header. The header's "sampled" flag is set for every other
 * command.
 */
export function encodeCommandIdAsTraceparent(id: string): string {
  return `${id.padEnd(TRACE_FLAGS_OFFSET)}0${id.charCodeAt(id.length - 1) % 2}`
}

/** Extracts the command id from a trace made by {@link encodeCommandIdAsTraceparent}. */
export function decodeCommandIdFromTraceparent(trace: string): string {
  return trace.slice(0, TRACE_FLAGS_OFFSET).trimEnd()
}
