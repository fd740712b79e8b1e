import type { FailedRequest } from "@lockstep/gateway"
import { errorMessageOf } from "@lockstep/operator/text"
import type { JsonLog } from "@lockstep/replica-service/json-log"

/** An outage fails every request, so the lines have a limit. */
const LINES_PER_SECOND_MAX = 10

/** Returns a listener that logs failed requests. A line's `omitted` counts the failures dropped before it. */
export function failureLogOf(log: Pick<JsonLog, "write">): (error: unknown, request: FailedRequest) => void {
  let [second, count, omitted] = [0, 0, 0]
  return (error, request) => {
    const now = Math.floor(performance.now() / 1000)
    count = now === second ? count + 1 : 1
    second = now
    if (count > LINES_PER_SECOND_MAX) return void omitted++
    const isBug = error instanceof Error && request.status === 500 && !("_tag" in error)
    log.write({
      event: "request-failed",
      ...request,
      error: errorMessageOf(error),
      ...(isBug && { stack: error.stack }),
      ...(omitted > 0 && { omitted }),
    })
    omitted = 0
  }
}
