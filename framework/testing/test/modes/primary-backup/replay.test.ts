import { defineActor } from "@lockstep/actor"
import { describe, expect, it } from "vitest"
import { checkResultsAgainstLog } from "../../../src/world-checks/order.ts"
import { replayHistory } from "../../../src/modes/primary-backup/replay.ts"
import { workloadNamed } from "../../../src/runner/run.ts"
import { answered, recordOf } from "./fixtures.ts"

const definition = defineActor(workloadNamed("counter").actorClass)
const invariants = new Map()
const get = { member: "get", key: "a", args: [] }
const page = (position: number, id: string, returned: unknown) => ({
  record: recordOf({ term: 1, position }, id, returned),
})

describe("replaying a primary-backup history", () => {
  const first = answered("first", { seq: 1, at: [0, 1], returned: 1 })
  const second = answered("second", { seq: 2, at: [0, 1], returned: 2 })

  it("accepts commands and queries whose results match their positions", () => {
    const query = answered("query", { seq: 1, at: [0, 1], call: get, reads: "linearizable", returned: 1 })
    const records = [first, second, query]
    const { executions, wrong } = replayHistory([page(1, "first", 1), page(2, "second", 2)], {
      records,
      definition,
      invariants,
    })
    expect(wrong).toEqual([])
    expect(checkResultsAgainstLog(records, executions)).toEqual([])
  })

  it("detects a query whose result does not match its position", () => {
    const query = answered("query", { seq: 1, at: [0, 1], call: get, reads: "linearizable", returned: 2 })
    const records = [first, second, query]
    const { executions } = replayHistory([page(1, "first", 1), page(2, "second", 2)], {
      records,
      definition,
      invariants,
    })
    expect(checkResultsAgainstLog(records, executions)).toEqual([
      'call query (get) returned {"returned":2}, but the correct result at position 1 is {"returned":1}',
    ])
  })

  it("detects a command that was executed on the wrong state", () => {
    const { wrong } = replayHistory([page(1, "first", 5)], { records: [first], definition, invariants })
    expect(wrong).toEqual([
      "command first (add) at position 1 has a different outcome than in a sequential replay",
    ])
  })

  it("detects a duplicated command and a lost one", () => {
    const records = [first, second]
    const { executions } = replayHistory([page(1, "first", 1), page(2, "first", 2)], {
      records,
      definition,
      invariants,
    })
    expect(checkResultsAgainstLog(records, executions)).toEqual([
      "call first was executed more than once, at positions 1 and 2",
      'call second returned {"returned":2} but was never executed',
    ])
  })

  it("detects a command that no client issued", () => {
    const { wrong } = replayHistory([page(1, "stranger", 1)], { records: [first], definition, invariants })
    expect(wrong).toEqual(["command stranger at position 1 was never sent by a client"])
  })

  it("detects an executed command that was reported as having no effect", () => {
    const refused = { ...first, output: undefined, tookEffect: "no" as const }
    const { executions } = replayHistory([page(1, "first", 1)], {
      records: [refused],
      definition,
      invariants,
    })
    expect(checkResultsAgainstLog([refused], executions)).toEqual([
      "call first was executed at position 1, but the client was told that the call had no effect",
    ])
  })
})
