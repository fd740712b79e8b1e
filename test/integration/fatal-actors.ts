import { execSync } from "node:child_process"
import { Command, Query, Replicated } from "lockstep"
import { LONE_MODES, MISTAKES } from "../conformance/buggy.ts"

const { pid } = process

function make(mistake: string): void {
  // Unlike a huge allocation, this ends the process before the watchdog looks on any machine.
  if (mistake === "aborts") execSync(`kill -KILL ${pid}`)
  if (mistake === "loopsLater") void Promise.resolve().then(() => MISTAKES.loops())
}

@Replicated({ name: "Voted", version: 1, mode: LONE_MODES.stateMachine })
export class Voted {
  count = 0

  @Query()
  loops(): void {
    MISTAKES.loops()
  }

  @Command()
  add(mistake: string): number {
    make(mistake)
    return ++this.count
  }
}

@Replicated({ name: "Unvoted", version: 1, mode: LONE_MODES.multiMaster })
export class Unvoted {
  count = 0
  tree: object = {}

  /** Stores 40 objects that stand for a trillion. */
  @Command()
  share(): void {
    for (let level = 0; level < 40; level++) this.tree = { left: this.tree, right: this.tree }
  }

  @Command()
  add(mistake: string): number {
    make(mistake)
    return ++this.count
  }
}

export const actors = [process.env["IS_VOTED"] === "false" ? Unvoted : Voted]
