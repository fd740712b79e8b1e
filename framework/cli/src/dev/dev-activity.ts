import { randomBytes } from "node:crypto"
import {
  ActivityPoller,
  type ActivitySource,
  pollActivity,
  receiveSpans,
  TraceStore,
} from "@lockstep/operator/readers"
import { sendSpansToDev } from "@lockstep/replica-service/dev-tracing"
import { withNonOpenTelemetryParentSpan } from "@lockstep/runtime"

/** The calls, errors and traces of `lockstep dev`. */
export interface DevActivity extends ActivitySource, AsyncDisposable {
  /** The OTLP/HTTP endpoint that accepts the spans of the application's own programs, as JSON. */
  readonly url: string
  /** The environment variables that make a replica send its spans. */
  readonly replicaEnv: Readonly<Record<string, string>>
  /** Switches to these groups. */
  follow(groups: ReadonlyArray<string>): Promise<void>
}

/** Replicas lose their records at every reload, so they are asked also while no page is open. */
const POLL_INTERVAL_MS = 1000
const OWN_CALLS_PER_SECOND = 50
const DROP_NOTE_MS = 60_000
const DROPPED =
  "Under load, spans have been left out. Some traces of the last minute are incomplete or missing."

/**
 * Starts collecting the activity of the replicas at `servers`, whose name must be `DEV_SERVER_NAME`. The calls that
 * this process makes, for its gateway and console, get a caller's spans too.
 */
export async function startDevActivity({
  servers,
  port = 0,
}: {
  readonly servers: string
  readonly port?: number
}): Promise<DevActivity> {
  const store = new TraceStore()
  let droppedAtMs = Number.NEGATIVE_INFINITY
  const receiver = await receiveSpans(port, (spans, dropped) => {
    store.add(spans)
    if (dropped > 0) droppedAtMs = performance.now()
  })
  const { url } = receiver
  const own = sendSpansToDev({ url, service: "lockstep dev", callsPerSecond: OWN_CALLS_PER_SECOND })
  let pollers: ReadonlyArray<ActivityPoller> = []
  const timer = setInterval(() => {
    for (const poller of pollers) void poller.poll()
  }, POLL_INTERVAL_MS).unref()
  const follow: DevActivity["follow"] = async (groups) => {
    const before = pollers
    pollers = groups.map(
      (group) => before.find((one) => one.activity.group === group) ?? new ActivityPoller({ servers, group }),
    )
    await Promise.all(before.filter((one) => !pollers.includes(one)).map((one) => one.close()))
  }
  return {
    url,
    replicaEnv: { LOCKSTEP_DEV_TRACES: url },
    follow,
    async look() {
      const { notes, ...activity } = await pollActivity(pollers)
      const hasDropped = performance.now() - droppedAtMs < DROP_NOTE_MS
      return { ...activity, hasTraces: true, notes: hasDropped ? [...notes, DROPPED] : notes }
    },
    trace: (traceId) => store.get(traceId),
    traced(call) {
      const [traceId, spanId] = [randomBytes(16).toString("hex"), randomBytes(8).toString("hex")]
      const parent = { traceId, spanId, isSampled: true, isRemote: false }
      return { traceId, result: withNonOpenTelemetryParentSpan(parent, call) }
    },
    async [Symbol.asyncDispose]() {
      clearInterval(timer)
      await Promise.all([follow([]), own.shutdown()])
      await receiver[Symbol.asyncDispose]()
    },
  }
}
