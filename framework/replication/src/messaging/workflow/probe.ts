import { failureOutcome } from "@lockstep/actor"
import { encode } from "@lockstep/core"
import type { Message } from "../../outbox/message.ts"
import type { Run } from "../../outbox/runs.ts"
import { stepsOf } from "./run-status.ts"

// A channel's reset may give up a request or its reply. A probe finds out: it is a second request for the same step,
// to a method that no class has. An actor answers its requests in order, so the refusal arrives after the real reply,
// unless that is lost. A receiver that still runs the step's child run does not answer.
//
// Replicas store the texts in this file in histories. Change these texts only with `SEMANTICS_VERSION`.

export const PROBE_METHOD = "lockstep.probe"

export const REPLY_LOST = failureOutcome(
  "ReplyLost",
  "an operator has reset the channel, and has given up this step's request or its reply. The step may or may not have taken effect",
)

/** Returns a probe for each call and child run that a run waits for. Needs none of the workflow's code. */
export function probesOf(run: Run): ReadonlyArray<Message> {
  const { token, type: senderType, key: senderKey, trace } = run
  return stepsOf(run).flatMap(({ kind, target, number, endedMs }) => {
    if (endedMs !== undefined || (kind !== "call" && kind !== "child")) return []
    const [, type = "", key = '""'] = /^([^(]*)\(("(?:[^"\\]|\\.)*")\)\./.exec(target) ?? []
    return {
      kind: "request",
      step: { token, step: number },
      senderType,
      senderKey,
      type,
      key: JSON.parse(key),
      member: PROBE_METHOD,
      args: encode([]),
      trace,
      hops: 0,
      missed: 0,
    }
  })
}
