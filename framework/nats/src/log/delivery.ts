import type { Entry } from "@lockstep/core"
import type { Msg } from "@nats-io/transport-node"

/** A log entry with its JetStream delivery metadata. */
interface EntryDelivery {
  readonly entry: Entry
  /** The consumer's delivery sequence number, starting at 1. */
  readonly ordinal: number
  /** Number of entries that the consumer has yet to deliver. */
  readonly pending: number
}

/**
 * Parses a JetStream message. Returns undefined unless its reply subject has one of these forms:
 *
 * - `$JS.ACK.<stream>.<consumer>.<delivered>.<stream seq>.<consumer seq>.<timestamp ns>.<pending>`
 * - `$JS.ACK.<domain>.<account>.<stream>.…` (feature flag `js_ack_fc_v2`); extra tokens may follow.
 */
export function parseDelivery({ reply = "", subject, data }: Msg): EntryDelivery | undefined {
  if (!reply.startsWith("$JS.ACK.")) return undefined
  const tokens = findDots(reply) + 1
  if (tokens !== SHORT_TOKENS && tokens < LONG_TOKENS_MIN) return undefined
  const offset = tokens === SHORT_TOKENS ? 0 : 2
  const seq = Number(tokenAt(reply, 5 + offset))
  const time = tokenAt(reply, 7 + offset)
  const ordinal = Number(tokenAt(reply, 6 + offset))
  if (!(seq > 0 && ordinal > 0 && Number(time) > 0)) return undefined
  return {
    ordinal,
    pending: Number(tokenAt(reply, 8 + offset)) || 0,
    entry: { seq, timeNs: BigInt(time), source: sourceOf(subject), payload: data },
  }
}

const SHORT_TOKENS = 9
const LONG_TOKENS_MIN = 11

/**
 * Returns the `<source>` part, which names the entry's writer, of the subject
 * `cmd.<group>.<partition>.<source>`. JetStream preserves an entry's original subject when it delivers the
 * entry to a consumer's inbox.
 */
function sourceOf(subject: string): string {
  let start = 0
  for (let left = 3; left > 0; left--) start = subject.indexOf(".", start) + 1
  return subject.slice(start)
}

/**
 * The offsets of the "." characters that the last `findDots` call found in a NATS subject. Subjects are
 * parsed this way for every log entry, because `split()` takes twice as long.
 */
const dots: Array<number> = []

function findDots(text: string): number {
  let count = 0
  for (let at = text.indexOf("."); at !== -1; at = text.indexOf(".", at + 1)) dots[count++] = at
  dots[count] = text.length
  return count
}

/** Returns the token at a zero-based index. `text` must be the string last passed to `findDots`. */
function tokenAt(text: string, index: number): string {
  return text.slice((dots[index - 1] ?? -1) + 1, dots[index])
}
