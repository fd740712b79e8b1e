import { decodePeerReport, Malformed, type PeerReport } from "@lockstep/core"
import type { Connection, Log } from "@lockstep/nats"
import { peer, peersSubject } from "./subjects.ts"

/** How long to wait for a replica's peer report. Replicas send one at least every five seconds. */
export const REPORTS_MS = 7000

/**
 * Subscribes to the peer reports of a partition's replicas. Drops malformed reports and those that do not
 * match their sender. Returns a function that unsubscribes.
 */
export function onReports(connection: Connection, log: Log, tell: (report: PeerReport) => void): () => void {
  return connection.subscribe(peersSubject(log.group, log.partition), (subject, bytes) => {
    const report = reportOf(log, subject, bytes)
    if (report !== undefined) tell(report)
  })
}

function reportOf(log: Log, subject: string, bytes: Uint8Array): PeerReport | undefined {
  try {
    const report = decodePeerReport(bytes)
    const isOurs = report.group === log.group && report.partition === log.partition
    return isOurs && report.replica === peer(subject) ? report : undefined
  } catch (cause) {
    if (cause instanceof Malformed) return undefined
    throw cause
  }
}
