import { type ActorContext, Command, Replicated, stateMachine } from "lockstep"
import { counterOf } from "./counter.ts"

const mode = stateMachine({ faults: 0, faultModel: "crash" })

/** A class without messaging. */
export const Plain = counterOf(mode)

@Replicated({ name: "bench/Alarm", version: 1, mode, messaging: true })
export class Alarm {
  @Command()
  set(name: string, context: ActorContext): void {
    context.send(Alarm, context.key, { after: "30 days", name }).ring()
  }

  @Command()
  ring(): void {}
}

/** The environment variable that leaves the messaging class out of a replica process. */
export const WITHOUT_MESSAGING = "BENCH_WITHOUT_MESSAGING"

export const actors = process.env[WITHOUT_MESSAGING] === undefined ? [Plain, Alarm] : [Plain]
