import { HISTORY_BYTES_MAX, HISTORY_STEPS_MAX, type Steps, type WorkflowContext } from "@lockstep/actor"
import { expect, it } from "vitest"
import { FlowWorld } from "./flow-world.ts"
import { codeOf, near } from "./flow.ts"

it.each([
  { limit: "steps", length: 0, stepsMin: HISTORY_STEPS_MAX },
  { limit: "bytes", length: 60_000, stepsMin: Math.floor(HISTORY_BYTES_MAX / 60_000) },
])(
  "fails a run that polls for ever at the limit of $limit, says so, and compensates",
  ({ length, stepsMin }) => {
    const world = new FlowWorld({
      *main(context) {
        context.undo(near(context).note("undone"))
        for (;;) yield* codeOf(near(context).text(length))
      },
    })
    const id = world.start()
    world.advance(5000)
    const error = {
      code: "HistoryLimit",
      data: expect.stringMatching(/10000 steps or 4194304 bytes.*context.until/),
    }
    const status = world.status(id)
    expect(status).toMatchObject({ state: "failed", error })
    expect(status.stepCount - stepsMin).toBeOneOf([1, 2])
    expect(world.notes()).toEqual(["undone"])
  },
)

it("limits the history of parallel steps, whose results arrive after all have begun", () => {
  function* main(context: WorkflowContext): Steps<void> {
    context.undo(near(context).note("undone"))
    yield* context.all(Array.from({ length: 250 }, () => near(context).text(60_000)))
  }
  const world = new FlowWorld({ main })
  const id = world.start()
  expect(world.status(id)).toMatchObject({ state: "failed", error: { code: "HistoryLimit" } })
  expect(world.row(id).history.length).toBeLessThan(2.1 * HISTORY_BYTES_MAX)
  expect(world.notes()).toEqual(["undone"])
})
