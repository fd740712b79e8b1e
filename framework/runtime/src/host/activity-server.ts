import { type ActorClass, defineActor } from "@lockstep/actor"
import type { Connection, GroupDescriptor } from "@lockstep/nats"
import { ACTIVITY, isOperatorProof } from "../control/questions.ts"
import { serve } from "../control/serve.ts"
import { isDevServer } from "../telemetry/traces/dev-server.ts"
import { ActivityRecorder } from "../telemetry/activity/activity-recorder.ts"

/**
 * Returns the recorder of a replica's calls in one group, and answers queries about them until the connection
 * closes.
 */
export function serveActivity(
  connection: Connection,
  { group, replica, actors }: ActivityPlace,
): ActivityRecorder {
  const recorder = new ActivityRecorder({
    isAlwaysWatched: isDevServer(connection),
    isShared: actors.some((one) => defineActor(one).mode.traits.executes === "all"),
  })
  const place = { connection, group: group.group, descriptor: group, replica }
  serve(ACTIVITY, place, ({ activity, onlyActors, proof }, { id }) => {
    const sinceMs: unknown = activity[replica]
    const isWithheld = !isOperatorProof(proof, id, group)
    return {
      isWithheld,
      ...(onlyActors === true
        ? recorder.reportActors()
        : recorder.report(typeof sinceMs === "number" ? sinceMs : 0)),
      ...(isWithheld && { calls: [], errors: [], actors: [] }),
    }
  })
  return recorder
}

interface ActivityPlace {
  readonly group: GroupDescriptor
  readonly replica: string
  readonly actors: ReadonlyArray<ActorClass>
}
