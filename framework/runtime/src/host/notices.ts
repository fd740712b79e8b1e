import { asBuffer, type ReplicaId } from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import type { ReplicaStatus } from "@lockstep/replication"
import { HAND_OVER } from "../control/questions.ts"
import { serve } from "../control/serve.ts"
import {
  retroactiveTraceRequestSubject,
  senderOfPeerSubject,
  spanClaimSubject,
  voteSubject,
} from "../transport/subjects.ts"
import type { ExecutionTracer } from "../telemetry/traces/execution-tracer.ts"
import { exportDerivedSpan } from "../telemetry/traces/derived-span.ts"
import { SpanClaims } from "../telemetry/traces/span-claims.ts"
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

/** Returns the claims by which this replica and its peers share the export of spans. */
export function createSpanClaims(
  connection: Connection,
  { group, partition, replica }: ReplicaLocation,
  status: () => ReplicaStatus | undefined,
): SpanClaims {
  return new SpanClaims({
    rank: () => [...(status()?.roster?.voters ?? []), replica].indexOf(replica),
    exportSpan: exportDerivedSpan,
    broadcast: (notice) =>
      connection.publish(spanClaimSubject(group, partition, replica), Buffer.from(notice)),
  })
}

/** Subscribes to the peers' claims. Returns a function that unsubscribes, and closes the claims. */
export function subscribeToSpanClaims(
  connection: Connection,
  { group, partition, replica }: ReplicaLocation,
  claims: SpanClaims,
): () => void {
  const unsubscribe = connection.subscribe(spanClaimSubject(group, partition, "*"), (subject, bytes) => {
    if (senderOfPeerSubject(subject) !== replica) claims.receive(asBuffer(bytes).toString("latin1"))
  })
  return () => {
    unsubscribe()
    claims.close()
  }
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
  return serve(HAND_OVER, { connection, group, partition, replica }, (to) => {
    if (replicaHost.status.term?.primary !== to) replicaHost.handOver(to)
    if (replicaHost.status.term === undefined) return undefined
    const { term, primary, inSync, leased } = replicaHost.status.term
    return { term, primary, inSync: [...inSync], isSure: leased && primary === replica }
  })
}
