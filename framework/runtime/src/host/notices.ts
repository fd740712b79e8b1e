import type { ReplicaId } from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import type { ReplicaStatus } from "@lockstep/replication"
import { decodeHandOverRequest, encodeCurrentPrimaryReport } from "../transport/hand-over-request.ts"
import {
  handOverSubject,
  retroactiveTraceRequestSubject,
  currentPrimaryReportSubject,
  voteSubject,
} from "../transport/subjects.ts"
import type { ExecutionTracer } from "../telemetry/traces/execution-tracer.ts"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"

/**
 * Subscribes to requests in which a client asks this replica to create spans for commands that it executed
 * without tracing. A client sends such a request when the replicas' votes on those commands disagreed. The
 * replica replies on the NATS subject that it uses to send votes to that client. Returns a function that
 * unsubscribes.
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
 * Subscribes to operators' requests to hand the primary role over to another replica. On such a request, the
 * primary starts the hand-over, and every replica replies with the id of the primary that it currently knows.
 * Returns a function that unsubscribes.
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
