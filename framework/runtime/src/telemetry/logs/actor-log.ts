import type { ActorLogLine, CommandIdentity } from "@lockstep/actor"
import { type Context, isSpanContextValid, logs, SeverityNumber, trace } from "@opentelemetry/api"
import type { HostEvent } from "../../reports/host-event.ts"
import { ATTRIBUTES, EVENTS, INSTRUMENTATION_SCOPE, SPANS } from "../names.ts"
import { locationAttributes, type ReplicaLocation } from "../replica-location.ts"
import { hideSecrets } from "../../reports/secrets.ts"

/** Reports the lines of `context.log` as events of the host, and as OpenTelemetry log records. */
export class ActorLogWriter {
  readonly #options: ActorLogOptions

  constructor(options: ActorLogOptions) {
    this.#options = options
  }

  write({ type, member, key, id, seq }: CommandIdentity, line: ActorLogLine, context: Context): void {
    const { place, onEvent } = this.#options
    const span = trace.getSpanContext(context)
    onEvent({
      event: "actor-log",
      ...line,
      type,
      method: member,
      key,
      command: id,
      partition: place.partition,
      seq,
      ...(span && isSpanContextValid(span) && { traceId: span.traceId, spanId: span.spanId }),
    })
    const severityNumber = SEVERITIES[line.level]
    logs.getLogger(INSTRUMENTATION_SCOPE).emit({
      eventName: EVENTS.actorLog,
      severityNumber,
      severityText: SeverityNumber[severityNumber],
      body: hideSecrets(line.message),
      attributes: {
        ...hideSecrets(line.fields),
        ...locationAttributes(place),
        [ATTRIBUTES.rpcMethod]: SPANS.call(type, member),
        [ATTRIBUTES.commandId]: id,
        ...(this.#options.traceKeys && { [ATTRIBUTES.actorKey]: key }),
      },
      context,
    })
  }
}

interface ActorLogOptions {
  readonly place: ReplicaLocation
  /** Whether log records include the actor's key, which may be personal data. */
  readonly traceKeys: boolean
  readonly onEvent: (event: HostEvent) => void
}

const SEVERITIES = {
  debug: SeverityNumber.DEBUG,
  info: SeverityNumber.INFO,
  warn: SeverityNumber.WARN,
  error: SeverityNumber.ERROR,
} as const
