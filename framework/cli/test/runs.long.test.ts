import { findRuns, OmittedValue, readRun } from "@lockstep/operator/readers"
import type { RunSummary } from "@lockstep/runtime"
import {
  Command,
  connect,
  Replicated,
  stateMachine,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { develop } from "lockstep/develop"
import { expect, it } from "vitest"
import { withTarget } from "../src/channels/target.ts"
import { checkWorkflowLinks } from "../src/doctor/messaging.ts"
import { survey } from "../../operator/src/readers/status/survey.ts"
import { equal } from "../../../test/groups/hosts.ts"

/** Stands for new code that never ends. */
let isLooping = false

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "Nap", version: 1, mode, group: "naps", messaging: true })
class Nap {
  @Workflow()
  *take(count: number, context: WorkflowContext): Steps<void> {
    yield* context.all(Array.from({ length: count }, () => context.sleep("1 day")))
  }

  @Workflow()
  *dream(length: number, context: WorkflowContext): Steps<void> {
    for (;;) if (!isLooping) break
    yield* context.run("dream", () => "z".repeat(length))
  }
}

@Replicated({ name: "Bed", version: 1, mode, group: "beds", messaging: true })
class Bed {
  @Command()
  make(): void {}
}

it("an operator reads more runs and steps than one page holds, survives a replay that loops, and a linked group accepts workflows", async () => {
  await using dev = await develop([Nap, Bed], { partitions: 2 })
  const { servers } = dev
  await using client = await connect({ servers })
  const long = await client.actor(Nap, "long").take(600)
  const short = await Promise.all(Array.from({ length: 1100 }, () => client.actor(Nap, "short").take(1)))
  await withTarget(
    { manifest: undefined, servers, group: undefined, timeoutMs: 20_000 },
    async ({ selected }) => {
      const runs: Array<RunSummary> = []
      for await (const run of findRuns(selected, {})) runs.push(run)
      expect(runs.map(({ id }) => id).toSorted()).toEqual([long, ...short].map(({ id }) => id).toSorted())
      expect(runs).toEqual(runs.toSorted((a, b) => b.startedMs - a.startedMs))
      expect(await findRuns(selected, { states: ["failed"] }).next()).toMatchObject({ done: true })
      expect((await readRun(selected, long.id))?.steps.at(-1)).toMatchObject({ number: 600, kind: "sleep" })
      expect(await readRun(selected, long.id.replace(/_\w{20}_/, `_${"0".repeat(20)}_`))).toBeUndefined()
      const dream = await client.actor(Nap, "long").dream(5000)
      await dream.result()
      await equal(dev.hosts) // a replica that lags must not meet the loop in the log
      for (isLooping of [true, false])
        expect(await readRun(selected, dream.id, { count: 1 })).toMatchObject({
          input: [5000],
          steps: [{ result: expect.any(OmittedValue) }],
        })
    },
  )
  const surveys = await Promise.all(["naps", "beds"].map((group) => survey({ servers, group })))
  expect([...checkWorkflowLinks(surveys)]).toEqual([])
  const disabled = JSON.parse(
    JSON.stringify(surveys).replaceAll('"acceptsWorkflows":true', '"acceptsWorkflows":false'),
  )
  expect([...checkWorkflowLinks(disabled)]).toMatchObject([
    { found: expect.stringMatching(/^group beds does not/) },
  ])
}, 60_000)
