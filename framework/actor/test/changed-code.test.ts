import { type ActorContext, Command, DELETED_ROW, Replicated } from "@lockstep/actor"
import { encode } from "@lockstep/core"
import { expect, it } from "vitest"
import { z } from "zod"
import { mode, returned, Stage, START_MS } from "./stage.ts"

@Replicated({ name: "Till", version: 1, mode })
class Till {
  cents = 0

  @Command({ args: [z.number()] })
  add(cents: number): number {
    return (this.cents += cents)
  }

  @Command()
  close(context: ActorContext): void {
    context.delete()
  }
}

@Replicated({ name: "Till", version: 1, mode })
class TillWithFee {
  cents = 0

  @Command({ args: [z.number(), z.number().default(1)] })
  add(cents: number, fee: number): number {
    return (this.cents += cents + fee)
  }
}

@Replicated({ name: "Shelf", version: 1, mode })
class Shelf {
  @Command()
  dust(): void {}
}

const keyed = (...args: ReadonlyArray<unknown>): Buffer => encode({ args, key: "once" })

/** Runs calls under `Till`, and returns a stage of another class that has loaded their checkpoint. */
function after(calls: (stage: Stage) => void, next: new () => object): Stage {
  const [earlier, later] = [new Stage("guarded", Till), new Stage("guarded", next)]
  for (const stage of [earlier, later]) stage.noteChanges()
  calls(earlier)
  for (const row of earlier.takeChanges(1)) later.actors.restore(row)
  return later
}

it("a call is a repetition if it only adds the default of a new parameter, from version 4 of the rules on", () => {
  const stage = after((earlier) => earlier.send(Till, "a", "add", keyed(5)), TillWithFee)
  const refused = { _tag: "Refused", reason: "InvalidArgument" }
  expect(stage.send(TillWithFee, "a", "add", keyed(5, 1))).toEqual(returned(5))
  expect(stage.send(TillWithFee, "a", "add", keyed(5, 2))).toMatchObject(refused)
  expect(stage.send(TillWithFee, "a", "add", keyed(6, 1))).toMatchObject(refused)
  stage.semantics = 3
  expect(stage.send(TillWithFee, "a", "add", keyed(5, 1))).toMatchObject(refused)
})

it("the tombstones of a removed class expire, and its actors stay", () => {
  const stage = after((earlier) => {
    earlier.callKey(Till, "open", "add", 5)
    earlier.send(Till, "closed", "close", keyed())
  }, Shelf)
  stage.actors.removeExpiredTombstones(START_MS + 25 * 3_600_000)
  expect(stage.takeChanges(2)).toEqual([{ type: "Till", key: "closed", bytes: DELETED_ROW }])
  expect(stage.actors.size).toBe(1)
})
