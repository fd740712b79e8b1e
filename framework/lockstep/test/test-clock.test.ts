import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { TestClock } from "effect/testing"
import {
  type ActorContext,
  Command,
  primaryBackup,
  Replicated,
  stateMachine,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { Lockstep } from "lockstep/effect"

@Replicated({
  name: "Calendar",
  version: 1,
  mode: primaryBackup({ replication: "synchronous" }),
  group: "office",
  messaging: true,
})
class Calendar {
  @Command()
  async today(context: ActorContext): Promise<number> {
    await new Promise(setImmediate)
    return context.now / 86_400_000
  }
}

@Replicated({
  name: "Trial",
  version: 1,
  mode: stateMachine({ faults: 1, faultModel: "crash" }),
  messaging: true,
})
class Trial {
  @Workflow()
  *remind(context: WorkflowContext): Steps<Array<string>> {
    const mails: Array<string> = []
    for (let week = 0; week < 3; week++) {
      yield* context.sleep("1 week")
      const day = yield* context.actor(Calendar, "main").today()
      mails.push(`${yield* context.run("mail", () => "not replaced")} on day ${day}`)
    }
    return mails
  }
}

it.effect("moves a run through its sleeps with TestClock, past an async handler and a replaced effect", () =>
  Effect.gen(function* () {
    const { actor } = yield* Lockstep
    const run = yield* actor(Trial, "ada").remind()
    yield* TestClock.adjust("30 days")
    expect(yield* run.result()).toEqual(["sent on day 7", "sent on day 14", "sent on day 21"])
  }).pipe(Effect.provide(Lockstep.layerTest([Trial, Calendar], { effects: { mail: async () => "sent" } }))),
)
