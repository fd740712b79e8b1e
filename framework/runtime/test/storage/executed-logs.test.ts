import { digest, GroupName, Partition, ReplicaId } from "@lockstep/core"
import type { ReplicaStatus } from "@lockstep/replication"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { afterEach, beforeEach, describe, expect, it } from "vitest"
import { LogExecutionHistory, describeLostLog } from "../../src/storage/executed-logs.ts"
import { CheckpointStore } from "../../src/storage/store.ts"

let folder = ""
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "lockstep-logs-"))
})
afterEach(() => rmSync(folder, { recursive: true, force: true }))

const place = { group: GroupName("g"), replica: ReplicaId("r0"), partition: Partition(0) }
const logs = (logId: string): LogExecutionHistory => new LogExecutionHistory(folder, { ...place, logId })
const at = (applied: number, executed = applied): ReplicaStatus =>
  ({ applied, chain: digest(`${applied}`), actors: 0, sessions: 0, executed }) as ReplicaStatus // only these fields are read

describe("LogExecutionHistory", () => {
  it("reports a replaced log as lost until the operator forgets it", () => {
    logs("a").recordProgress({ status: at(7) }, 0)
    expect(logs("a").findLostLog([])).toBeUndefined()
    expect(logs("b").findLostLog([])).toMatchObject({ logId: "a", seq: 7, checkpoint: undefined })
    expect(logs("b").findLostLog(["a"])).toBeUndefined()
    logs("b").recordProgress({ status: at(3) }, 0)
    // Forgetting the first log does not cover a second loss.
    expect(logs("c").findLostLog(["a"])).toMatchObject({ logId: "b", seq: 3 })
    expect(logs("a").findLostLog([])).toBeUndefined()
  })

  it("records its progress every two seconds, but never over a later decision", async () => {
    const history = logs("a")
    for (const nowMs of [1, 2000, 3000]) {
      history.recordProgress({ status: at(nowMs) }, nowMs)
      await history.flush()
    }
    expect(logs("a").protocolOptions()).toEqual({ before: { seq: 2000, chain: digest("2000") } })
    history.recordProgress({ status: at(4000) }, 4000)
    history.discardPosition()
    await history.flush()
    expect(logs("a").protocolOptions()).toEqual({})
  })

  it("reports no loss if no command was executed", () => {
    logs("a").recordPosition(at(2, 0))
    expect(logs("b").findLostLog([])).toBeUndefined()
  })

  it("keeps the highest position, even if a later incarnation records a lower one", () => {
    logs("a").recordPosition(at(9))
    logs("a").recordPosition(at(4))
    expect(logs("a").protocolOptions()).toEqual({ before: { seq: 9, chain: digest("9") } })
    logs("a").discardPosition()
    expect(logs("a").protocolOptions()).toEqual({})
  })

  it("detects a loss from an earlier release's checkpoint alone, and names the checkpoint", () => {
    const store = new CheckpointStore(folder, { ...place, logId: "a" })
    const state = digest("")
    store.write({ seq: 12, header: Buffer.from("header"), state, rows: new Map(), buckets: new Map() })
    store.close()
    const lost = logs("b").findLostLog([])
    expect(lost).toEqual({ logId: "a", seq: 12, checkpoint: 12 })
    expect(lost && describeLostLog(lost, place)).toMatch(
      /log for g\/0 .* checkpoint at entry 12.*FORGET_LOGS=a\)/,
    )
  })
})
