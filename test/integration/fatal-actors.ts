import { execSync } from "node:child_process"
import { Command, Query, Replicated, type Steps, Workflow, type WorkflowContext } from "lockstep"
import { z } from "zod"
import { LONE_MODES, MISTAKES } from "../conformance/buggy.ts"

const { pid } = process

function make(mistake: string): void {
  // Unlike a huge allocation, this ends the process before the watchdog looks on any machine.
  if (mistake === "aborts") execSync(`kill -KILL ${pid}`)
  if (mistake === "loops") MISTAKES.loops()
  if (mistake === "loopsLater") void Promise.resolve().then(() => MISTAKES.loops())
}

@Replicated({ name: "Voted", version: 1, mode: LONE_MODES.stateMachine, messaging: true })
export class Voted {
  count = 0

  @Query()
  loops(): void {
    MISTAKES.loops()
  }

  @Workflow()
  *charge(mistake: string, context: WorkflowContext): Steps<string> {
    return yield* context.run("charge", () => (make(mistake), "charged"), { attempts: 2, backoff: 1 })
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

  /** A caller applies the schema too, and must not make the mistake itself. */
  @Command({ args: [z.string().refine((mistake) => ("IS_VOTED" in process.env && make(mistake), true))] })
  check(_mistake: string): void {}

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
