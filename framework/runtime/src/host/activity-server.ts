import { type ActorClass, defineActor } from "@lockstep/actor"
import { OPERATOR_SOURCE, Partition } from "@lockstep/core"
import {
  type Connection,
  type GroupDescriptor,
  logIdentityOf,
  messageSignerForLog,
  signatureVerifierForLog,
} from "@lockstep/nats"
import { SURVEY_ID_BYTES_MAX } from "../reports/outbox-query.ts"
import { statusReportSubject, statusRequestSubject } from "../transport/subjects.ts"
import { Fragmenter } from "../transport/fragmenter.ts"
import { RateLimiter } from "../timing/rate-limiter.ts"
import { isDevServer } from "../telemetry/traces/dev-server.ts"
import { ActivityRecorder } from "../telemetry/activity/activity-recorder.ts"
import type { ActivityQuery, ActivityReport } from "../reports/activity-report.ts"

const ANSWERS_PER_SECOND = 50
const QUERY_BYTES_MAX = 16 * 1024

/**
 * Returns the recorder of a replica's calls in one group, and answers queries about them until the connection
 * closes. The subjects are those of status reports, which the servers of every release reserve for the operator.
 */
export function serveActivity(
  connection: Connection,
  { group, replica, actors }: ActivityPlace,
): ActivityRecorder {
  const recorder = new ActivityRecorder({
    isAlwaysWatched: isDevServer(connection),
    isShared: actors.some((one) => defineActor(one).mode.traits.executes === "all"),
  })
  const rate = new RateLimiter(ANSWERS_PER_SECOND)
  connection.subscribe(statusRequestSubject(group.group), (_, bytes) => {
    const request = bytes.length > QUERY_BYTES_MAX ? undefined : decodeQuery(bytes)
    if (request === undefined || !rate.take()) return
    const sinceMs: unknown = request.activity[replica]
    const isWithheld = !isFromOperator(request, group)
    const report: ActivityReport = {
      query: request.query,
      isWithheld,
      ...recorder.report(typeof sinceMs === "number" ? sinceMs : 0),
      ...(isWithheld && { calls: [], errors: [] }),
    }
    for (const part of new Fragmenter().split(
      Buffer.from(JSON.stringify(report)),
      connection.payloadBytesMax,
    ))
      connection.publishUnlessCongested(statusReportSubject(group.group, replica), part)
  })
  return recorder
}

interface ActivityPlace {
  readonly group: GroupDescriptor
  readonly replica: string
  readonly actors: ReadonlyArray<ActorClass>
}

/** @internal Returns the payload of a query, signed with the connection's key if the group is known and signed. */
export function encodeActivityQuery(
  query: ActivityQuery,
  { key }: Pick<Connection, "key">,
  group: GroupDescriptor | undefined,
): Buffer {
  const signer = group && messageSignerForLog(key, logIdentityOf(group, Partition(0)))
  const signed = signer?.signPacket(SIGNED_SUBJECT, Buffer.from(query.query))
  const proof = signed && Buffer.from(signed).toString("base64")
  return Buffer.from(JSON.stringify({ ...query, proof }).padEnd(SURVEY_ID_BYTES_MAX + 1))
}

/** No message has this subject, so a proof is valid for nothing else. */
const SIGNED_SUBJECT = "activity"

function isFromOperator({ query, proof = "" }: ActivityQuery, group: GroupDescriptor): boolean {
  const verifier = signatureVerifierForLog(logIdentityOf(group, Partition(0)))
  if (verifier === undefined) return true
  const signed = verifier.verifyMessage(SIGNED_SUBJECT, Buffer.from(proof, "base64"), () => OPERATOR_SOURCE)
  return query !== "" && Buffer.from(signed).toString() === query
}

function decodeQuery(bytes: Uint8Array): ActivityQuery | undefined {
  try {
    const { query, activity, proof } = JSON.parse(Buffer.from(bytes).toString()) as Partial<ActivityQuery> // checked below
    if (typeof query !== "string" || typeof activity !== "object" || activity === null) return undefined
    return { query, activity, proof: typeof proof === "string" ? proof : undefined }
  } catch {
    return undefined // another kind of request
  }
}
