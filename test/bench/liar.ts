import { Command, Replicated, stateMachine } from "lockstep"

/** A counter that can be made to return wrong results in one replica process. Its state stays correct. */
@Replicated({
  name: "bench/Witness",
  version: 1,
  mode: stateMachine({ faults: 1, faultModel: "byzantine" }),
})
export class LyingCounter {
  value = 0

  @Command()
  add(amount: number): number {
    this.value += amount
    return liar === OWN_PID ? this.value + 1 : this.value
  }

  /**
   * Makes only the process with this id lie. A replica that replays this command later has a different id.
   */
  @Command()
  liesIn(pid: number): number {
    liar = pid
    return pid
  }
}

const OWN_PID = process.pid
let liar = 0

export const actors = [LyingCounter]
