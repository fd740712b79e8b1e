import { decodePeerReport, Malformed, type PeerReport } from "@lockstep/core"
import type { Connection, LogRef } from "@lockstep/nats"
import { allPeersSubject, senderOfPeerSubject, statusReportSubject } from "./subjects.ts"
import { Fragmenter } from "./fragmenter.ts"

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
  try {
    const report = decodePeerReport(bytes)
    const isOurs = report.group === log.group && report.partition === log.partition
    return isOurs && report.replica === senderOfPeerSubject(subject) ? report : undefined
  } catch (cause) {
    if (cause instanceof Malformed) return undefined
    throw cause
  }
}

/** Holds the longest history of a run, as Base64. */
const REPORT_BYTES_MAX = 8 * 1024 * 1024

/**
 * Subscribes to the status reports of a group's replicas, reassembling fragmented ones. Returns a function
 * that unsubscribes.
 */
export function subscribeToStatusReports(
  connection: Connection,
  group: string,
  onReport: (subject: string, bytes: Uint8Array) => void,
): () => void {
  const fragmenter = new Fragmenter(REPORT_BYTES_MAX)
  return connection.subscribe(statusReportSubject(group, "*"), (subject, part) => {
    const bytes = fragmenter.reassemble(subject, part)
    if (bytes !== undefined) onReport(subject, bytes)
  })
}
