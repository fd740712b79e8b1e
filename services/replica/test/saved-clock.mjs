import { Command, Replicated, stateMachine } from "lockstep"

const uptime = Reflect.get(process, "uptime")

export class Watch {
  /** Returns the same result on re-execution, so only the guard can detect the clock read. */
  isRunning() {
    return uptime() > 0
  }
}
Command()(Watch.prototype, "isRunning", Object.getOwnPropertyDescriptor(Watch.prototype, "isRunning"))
Replicated({ name: "Watch", version: 1, mode: stateMachine({ faults: 0, faultModel: "crash" }) })(Watch)

export const actors = [Watch]
