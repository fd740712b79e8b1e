import { decodeEnvelope, type Envelope, unlessMalformed } from "@lockstep/core"
import type { Connection } from "../connection/connection.ts"
import { parseLogIdentity, signatureVerifierForLog } from "../auth/signed-log.ts"
import { callJetStreamWithRetries, readStreamInfo } from "./stream.ts"

/**
 * Iterates over the envelopes on a subject, in log order, up to the end of the log. Skips malformed and
 * forged entries. Rejects with LogUnavailable.
 */
export async function* readEnvelopes(
  connection: Connection,
  {
    stream,
    subject,
    fromSeq = 1,
  }: { readonly stream: string; readonly subject: string; readonly fromSeq?: number },
): AsyncGenerator<{ readonly seq: number; readonly source: string; readonly envelope: Envelope }> {
  const verifier = signatureVerifierForLog(
    parseLogIdentity((await readStreamInfo(connection, stream))?.config.metadata),
  )
  for (let seq = fromSeq; ;) {
    const query = { seq, next_by_subj: subject }
    const message = await callJetStreamWithRetries(connection, `could not read log ${stream}`, (streams) =>
      streams.getMessage(stream, query),
    )
    if (message === null) return
    seq = message.seq + 1
    const source = message.subject.split(".").slice(3).join(".")
    const envelope = unlessMalformed(() =>
      decodeEnvelope(verifier?.verifyEntry(source, message.data) ?? message.data),
    )
    if (envelope !== undefined) yield { seq: message.seq, source, envelope }
  }
}
