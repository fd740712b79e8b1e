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
import { biography } from "./profile.ts"

const OPTIONS = { version: 1, messaging: true } as const

/** About 300 bytes of state, in a group that votes. */
@Replicated({
  ...OPTIONS,
  name: "Member",
  group: "voted",
  mode: stateMachine({ faults: 1, faultModel: "byzantine" }),
})
export class Member {
  text = ""
  visits = 0

  @Command()
  join(index: number, hasTimer: boolean, context: ActorContext): void {
    this.text = biography(index)
    if (hasTimer) context.send(Member, context.key, { after: 86_400_000 }).visit()
  }

  @Command()
  announce(context: ActorContext<string>): void {
    context.emit(this.text)
  }

  @Workflow()
  *renew(context: WorkflowContext): Steps<void> {
    yield* context.sleep("1 day")
  }

  @Command()
  visit(): number {
    return ++this.visits
  }
}

/** The same, in a group with a primary. */
@Replicated({ ...OPTIONS, name: "Guest", group: "led", mode: primaryBackup({ replication: "synchronous" }) })
export class Guest {
  text = ""
  visits = 0

  @Command()
  join(index: number, hasTimer: boolean, context: ActorContext): void {
    this.text = biography(index)
    if (hasTimer) context.send(Guest, context.key, { after: 86_400_000 }).visit()
  }

  @Command()
  visit(): number {
    return ++this.visits
  }
}

export const actors = [Member, Guest]
