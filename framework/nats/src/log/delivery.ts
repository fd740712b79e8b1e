import type { Entry } from "@lockstep/core"
import type { Msg } from "@nats-io/transport-node"

/** An entry, and what the server says of its delivery. */
export interface Delivery {
  readonly entry: Entry
  /** The consumer numbers its deliveries from 1. */
  readonly ordinal: number
  /** Entries that are still to come. */
  readonly pending: number
}

/**
 * Reads a delivery; undefined where its reply subject is in neither of the forms that servers use:
 *
 * `$JS.ACK.<stream>.<consumer>.<delivered>.<stream seq>.<consumer seq>.<timestamp ns>.<pending>`, or, with the server's feature flag `js_ack_fc_v2`,
 * `$JS.ACK.<domain>.<account>.<stream>.` and the same from there on, after which there may be more.
 */
export function deliveryOf({ reply = "", subject, data }: Msg): Delivery | undefined {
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

/** The server delivers to our inbox under the entry's own subject: `cmd.<group>.<partition>.<source>`. */
function sourceOf(subject: string): string {
  let start = 0
  for (let left = 3; left > 0; left--) start = subject.indexOf(".", start) + 1
  return subject.slice(start)
}

/** Where the dots of the text were that was looked at last. (To split it took a replica twice as long: every entry is one.) */
const dots: Array<number> = []

function findDots(text: string): number {
  let count = 0
  for (let at = text.indexOf("."); at !== -1; at = text.indexOf(".", at + 1)) dots[count++] = at
  dots[count] = text.length
  return count
}

/** One of the tokens of that text, counted from 0. */
function tokenAt(text: string, index: number): string {
  return text.slice((dots[index - 1] ?? -1) + 1, dots[index])
}
