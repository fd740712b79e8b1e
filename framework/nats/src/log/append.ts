import type { GroupName, Partition, MessageSigner } from "@lockstep/core"
import type { Msg } from "@nats-io/transport-node"
import type { Connection } from "../connection/connection.ts"
import { failoverTimerFor } from "./failover-timer.ts"
import { messageSignerForLog } from "../auth/signed-log.ts"
import { readStreamState } from "./stream.ts"
import { entrySubject, entrySourceOf, streamName, type LogEntryAuthor } from "./subjects.ts"

/**
 * Why the log rejected an entry: storage is full, the entry is too large, or the log accepts no entries at
 * all.
 */
type AppendRefusal = "full" | "too-large" | "closed"

/** The result of appending one entry to the log. */
export type AppendResult =
  | { readonly _tag: "Appended"; readonly seq: number }
  /** The entry is definitely not in the log. */
  | {
      readonly _tag: "Refused"
      readonly reason: AppendRefusal
      readonly detail: string
    }
  /** The entry may or may not be in the log. */
  | { readonly _tag: "Unknown"; readonly detail: string }

export interface LogAppender {
  /**
   * Sends one entry to the log without waiting. The appender later reports the result together with `token`.
   * No result is reported if the entry or its acknowledgement is lost, so the caller needs its own timeout.
   */
  append(payload: Uint8Array, token: number): void
  close(): void
}

/**
 * Creates an appender for one partition's log. All acknowledgements share one subscription, which is 1.3–5
 * times faster than the client library's JetStream publish.
 */
export function openLogAppender(
  connection: Connection,
  log: {
    readonly group: GroupName
    readonly partition: Partition
    readonly writer: LogEntryAuthor
    readonly signer?: MessageSigner | undefined
  },
  onResult: (token: number, result: AppendResult) => void,
): LogAppender {
  const { nats } = connection
  const stream = streamName(log.group, log.partition)
  const subject = entrySubject(log.group, log.partition, log.writer)
  const inbox = `${connection.inbox()}.`
  const failoverTimer = failoverTimerFor(connection, stream)
  const acks = nats.subscribe(`${inbox}*`, {
    callback: (error, message) => {
      if (error !== null) return
      const token = Number(message.subject.slice(inbox.length))
      const result = resultOf(message, stream)
      if (result._tag !== "Unknown") failoverTimer.replyReceived()
      if (Number.isSafeInteger(token)) onResult(token, result)
    },
  })
  return {
    append(payload, token) {
      if (nats.isClosed()) return onResult(token, { _tag: "Unknown", detail: "the connection is closed" })
      failoverTimer.requestSent(performance.now())
      const bytes = log.signer?.signEntry(entrySourceOf(log.writer), payload) ?? payload
      try {
        nats.publish(subject, bytes, { reply: `${inbox}${token}` })
      } catch {
        // The client library throws here only if the payload exceeds the server's `max_payload`.
        onResult(token, { _tag: "Refused", reason: "too-large", detail: TOO_LARGE })
      }
    },
    close() {
      if (!nats.isClosed()) acks.unsubscribe()
    },
  }
}

/**
 * Appends one entry, signing it if the log is signed, and waits for the acknowledgement. Returns `Unknown` on
 * timeout.
 */
export async function append(
  connection: Connection,
  log: { readonly group: GroupName; readonly partition: Partition; readonly writer: LogEntryAuthor },
  payload: Uint8Array,
): Promise<AppendResult> {
  let signer: MessageSigner | undefined
  try {
    if (connection.key?.issued !== undefined)
      signer = messageSignerForLog(
        connection.key,
        await readStreamState(connection, streamName(log.group, log.partition)),
      )
  } catch (cause) {
    return {
      _tag: "Unknown",
      detail: `could not determine whether the log requires signed entries: ${String(cause)}`,
    }
  }
  return new Promise((resolve) => {
    const end = (result: AppendResult): void => {
      clearTimeout(timer)
      appender.close()
      resolve(result)
    }
    const appender = openLogAppender(connection, { ...log, signer }, (_, result) => end(result))
    const timer = setTimeout(
      () =>
        end({
          _tag: "Unknown",
          detail: `the log did not acknowledge the entry within ${APPEND_TIMEOUT_MS} ms`,
        }),
      APPEND_TIMEOUT_MS,
    )
    appender.append(payload, 0)
  })
}

const APPEND_TIMEOUT_MS = 5000
const TOO_LARGE = "the entry exceeds the log's maximum entry size"

function resultOf(message: Msg, stream: string): AppendResult {
  if (message.headers !== undefined && message.headers.code >= 500)
    return { _tag: "Unknown", detail: "no NATS server is currently accepting entries for the log" }
  const text = message.string()
  // Fast path for the server's exact format. JSON.parse would add 8 µs per call for a sequential caller.
  const ackPrefix = `{"stream":"${stream}","seq":`
  const seq = text.startsWith(ackPrefix) ? Number.parseInt(text.slice(ackPrefix.length), 10) : 0
  if (seq > 0) return { _tag: "Appended", seq }
  let ack: PubAck
  try {
    ack = JSON.parse(text) as PubAck // checked field by field below
  } catch {
    return { _tag: "Unknown", detail: "the server's acknowledgement is not valid JSON" }
  }
  if (ack.error !== undefined) return refusalOf(ack.error)
  if (ack.stream === stream && typeof ack.seq === "number") return { _tag: "Appended", seq: ack.seq }
  return {
    _tag: "Unknown",
    detail: `the entry was stored in stream ${String(ack.stream)} instead of ${stream}`,
  }
}

interface PubAck {
  readonly stream?: unknown
  readonly seq?: unknown
  readonly error?: { readonly err_code?: number; readonly description?: string }
}

/**
 * JetStream error codes which guarantee that the entry was not stored. After any other error the result is
 * unknown.
 */
const REFUSALS: ReadonlyMap<number, readonly [reason: AppendRefusal, said: string]> = new Map([
  [10077, ["full", "the log is full: truncate the log or raise log.maxBytes"]], // with discard: new
  [10054, ["too-large", TOO_LARGE]], // larger than max_msg_size
  // disk full, or max_file reached
  [10023, ["full", "the NATS server that is the leader of the log's stream has run out of storage"]],
  [10002, ["full", "the NATS account has reached its storage limit"]],
  [10047, ["full", "the NATS servers have no storage left for the log"]],
  [
    10120,
    [
      "closed",
      "the NATS account has no JetStream storage quota for streams with the log's replication factor (log.copies)",
    ],
  ],
  [10109, ["closed", "the log's JetStream stream is sealed, so it accepts no new entries"]],
])

function refusalOf(error: { readonly err_code?: number; readonly description?: string }): AppendResult {
  const detail = `${error.description ?? "no reason given"} (${error.err_code ?? 0})`
  const refusal = REFUSALS.get(error.err_code ?? 0)
  if (refusal === undefined) return { _tag: "Unknown", detail }
  const [reason, explanation] = refusal
  // For the stream's own limits, the server's message adds nothing.
  const isStreamLimit = error.err_code === 10077 || reason === "too-large"
  return {
    _tag: "Refused",
    reason,
    detail: isStreamLimit ? explanation : `${explanation} (server error: ${detail})`,
  }
}
