import { decodePeerReport, type PeerReport, unlessMalformed } from "@lockstep/core"
import type { Connection, LogRef } from "@lockstep/nats"
import { allPeersSubject, senderOfPeerSubject } from "./subjects.ts"

/**
 * How long to wait for the progress report that each replica broadcasts to its peers. Replicas send one at
 * least every five seconds.
 */
export const PEER_REPORT_TIMEOUT_MS = 7000

/**
 * Subscribes to the progress reports that a partition's replicas broadcast to each other. Drops a report if
 * it is malformed, or if it names a different group, partition or replica than the subject it was sent on.
 * Returns a function that unsubscribes.
 */
export function subscribeToPeerReports(
  connection: Connection,
  log: LogRef,
  onReport: (report: PeerReport) => void,
): () => void {
  return connection.subscribe(allPeersSubject(log.group, log.partition), (subject, bytes) => {
    const report = reportOf(log, subject, bytes)
    if (report !== undefined) onReport(report)
  })
}

function reportOf(log: LogRef, subject: string, bytes: Uint8Array): PeerReport | undefined {
  const report = unlessMalformed(() => decodePeerReport(bytes))
  if (report?.group !== log.group || report.partition !== log.partition) return undefined
  return report.replica === senderOfPeerSubject(subject) ? report : undefined
}
