import type { ReplicaId } from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import type { ReplicaStatus } from "@lockstep/replication"
import { decodeHandOverRequest, encodeCurrentPrimaryReport } from "./hand-over-request.ts"
import {
  handOverSubject,
  retroactiveTraceRequestSubject,
  currentPrimaryReportSubject,
  voteSubject,
} from "./subjects.ts"
import type { ExecutionTracer } from "../telemetry/traces/execution-tracer.ts"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"

/**
 * Subscribes to clients' requests to create spans for unsampled commands on which the replicas' votes
 * disagreed. Each reply is sent on the NATS subject on which that client receives votes. Returns a function
 * that unsubscribes.
 */
export function subscribeToRetroactiveTraceRequests(
  connection: Connection,
  { group, partition, replica }: ReplicaLocation,
  executions: ExecutionTracer,
): () => void {
  return connection.subscribe(retroactiveTraceRequestSubject(group, partition), (_, bytes) =>
    executions.handleNotice(bytes, (client, reply) =>
      connection.publish(voteSubject(group, replica, client), reply),
    ),
  )
}

/**
 * Handles operators' hand-over requests. The primary starts the hand-over, and every replica replies with its
 * view of the current primary. Returns a function that unsubscribes.
 */
export function subscribeToHandOverRequests(
  connection: Connection,
  { group, partition, replica }: ReplicaLocation,
  replicaHost: { readonly status: ReplicaStatus; handOver(to: ReplicaId): void },
): () => void {
  return connection.subscribe(handOverSubject(group, partition), (_, bytes) => {
    const to = decodeHandOverRequest(bytes)
    if (to === undefined) return
    if (replicaHost.status.term?.primary !== to) replicaHost.handOver(to)
    const { term } = replicaHost.status
    if (term !== undefined)
      connection.publish(
        currentPrimaryReportSubject(group, partition, replica),
        encodeCurrentPrimaryReport(replica, term),
      )
  })
}
