import { decodeEnvelope, type Entry, OPERATOR_SOURCE } from "@lockstep/core"

/** The log of one partition. */
export class Log {
  readonly entries: Array<Entry> = []
  /** First retained position. */
  firstSeq = 1
  /** Positions lost from the middle of the log. Readers skip them without notice. */
  lost: ReadonlyArray<number> = []
  /** If true, appends are dropped. */
  isAway = false
  /** Offset of the log's clock. */
  aheadMs = 0
  /** Delayed entries from replicas. If undefined, entries are appended immediately. */
  late: Array<{ readonly source: string; readonly bytes: Uint8Array }> | undefined

  /** Appends arbitrary bytes and returns their position. */
  put(payload: Uint8Array, source: string, nowMs: number): number {
    if (this.isAway) return 0
    const seq = this.entries.length + 1
    const timeNs = BigInt(Math.round((nowMs + this.aheadMs) * 1e6))
    this.entries.push({ seq, timeNs, source, payload })
    return seq
  }
}

/** Returns the source that may write this envelope, or a client source if the bytes are malformed. */
export function writerOf(payload: Uint8Array): string {
  try {
    const envelope = decodeEnvelope(payload)
    if (["Reconfiguration", "Upgrade", "AbandonBuild"].includes(envelope._tag)) return OPERATOR_SOURCE
    if (envelope._tag === "Unknown") return "replica.anybody"
    return "replica" in envelope
      ? `replica.${envelope.replica}`
      : "client" in envelope
        ? `client.${envelope.client}`
        : ""
  } catch {
    return "client.anybody"
  }
}
