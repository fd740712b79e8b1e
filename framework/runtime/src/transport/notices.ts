import type { ReplicaId } from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import type { ReplicaStatus } from "@lockstep/replication"
import { decodeHandOver, encodeView } from "./hand-over-request.ts"
import { handOverSubject, noticeSubject, primarySubject, voteSubject } from "./subjects.ts"
import type { Executions } from "../telemetry/traces/executions.ts"
import type { Place } from "../telemetry/place.ts"

/**
 * Handles clients' requests for trace data about unsampled commands that had a dissent. Replies on the
 * client's vote subject. Returns a function that unsubscribes.
 */
export function hearNotices(
  connection: Connection,
  { group, partition, replica }: Place,
  executions: Executions,
): () => void {
  return connection.subscribe(noticeSubject(group, partition), (_, bytes) =>
    executions.hear(bytes, (client, told) => connection.publish(voteSubject(group, replica, client), told)),
  )
}

/**
 * Handles operators' hand-over requests. The primary starts the hand-over, and every replica replies with its
 * view of the current primary. Returns a function that unsubscribes.
 */
export function hearHandOvers(
  connection: Connection,
  { group, partition, replica }: Place,
  replicaHost: { readonly status: ReplicaStatus; handOver(to: ReplicaId): void },
): () => void {
  return connection.subscribe(handOverSubject(group, partition), (_, bytes) => {
    const to = decodeHandOver(bytes)
    if (to === undefined) return
    if (replicaHost.status.term?.primary !== to) replicaHost.handOver(to)
    const { term } = replicaHost.status
    if (term !== undefined)
      connection.publish(primarySubject(group, partition, replica), encodeView(replica, term))
  })
}
