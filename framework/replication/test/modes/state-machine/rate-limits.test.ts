import {
  digest,
  initialRoster,
  Malformed,
  ReplicaId,
  type Schema,
  schemaWithRateLimits,
} from "@lockstep/core"
import { expect, it } from "vitest"
import { Checkpointer } from "../../../src/modes/state-machine/checkpoint.ts"

function restoreCheckpointWith(schema: Schema): void {
  const [chain, roster] = [digest("chain"), initialRoster([ReplicaId("r0")])]
  const position = { seq: 9, chain, chainBefore: chain, timeNs: 1n, roster, schema, since: 9 }
  const { header } = new Checkpointer().take(position, 0)
  new Checkpointer().restore({ header, rows: new Map() }, () => undefined)
}

it("discards the checkpoint that an earlier release took where it stopped at a change of rate limits", () => {
  const schema = { number: 1, versions: new Map([["Tally", 1]]) }
  const stoppedAt = schemaWithRateLimits(schema, { partitions: 1, limits: [] })
  expect(() => restoreCheckpointWith(schema)).not.toThrow()
  expect(() => restoreCheckpointWith(stoppedAt)).toThrow(Malformed)
})
