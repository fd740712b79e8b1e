import { type ActorClass, Command, defineActors, Query, Replicated } from "@lockstep/actor"
import { type Build, digest, OPERATOR_SOURCE, ReplicaId, Table } from "@lockstep/core"
import {
  type BuildVerifierInput,
  CandidateBuildVerifier,
  STATE_MACHINE_ENTRIES,
  transferRepliesTo,
} from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { byzantine } from "../../counter.ts"
import { value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"

@Replicated({ name: "Ledger", version: 1, mode: byzantine })
class ArrayLedger {
  lines: Array<number> = []

  @Command()
  put(from: number, to: number, amount: number): number {
    for (let i = from; i < to; i++) this.lines[i] = amount
    return this.lines.length
  }

  @Query()
  total(): number {
    return this.lines.reduce((sum, amount) => sum + amount, 0)
  }
}

/** With `lost`, the migration loses that many lines. With `fee`, `put` stores another amount. */
function tableLedger({ lost = 0, fee = 0 } = {}): ActorClass {
  const migrate = ({ lines }: { readonly lines: ReadonlyArray<number> }) => ({
    lines: new Table(lines.entries().drop(lost)),
  })
  @Replicated({ name: "Ledger", version: 2, mode: byzantine, migrations: { 1: migrate } })
  class TableLedger {
    lines = new Table<number, number>()

    @Command()
    put(from: number, to: number, amount: number): number {
      for (let i = from; i < to; i++) this.lines.set(i, amount + fee)
      return this.lines.size
    }

    @Query()
    total(): number {
      return this.lines.range().reduce((sum, [, amount]) => sum + amount, 0)
    }
  }
  return TableLedger
}

function buildOf(actorClass: ActorClass): Build {
  const [code, version] = [digest(actorClass.name), actorClass === ArrayLedger ? 1 : 2]
  return {
    digest: code,
    code,
    classes: new Map([["Ledger", { version, fields: ["lines"] }]]),
    parts: new Map(),
  }
}

/** Compares two builds from a checkpoint with 2,000 lines. Returns the number of differing calls of each method. */
function compare(running: ActorClass, candidate: ActorClass): Record<string, string> {
  const group = new Cluster(byzantine, { actors: [running], checkpointEveryBatches: 100_000 })
  for (const name of group.names) {
    group.node(name).options = { build: buildOf(running) }
    group.start(name)
  }
  group.advance(500)
  const call = (member: string, ...args: ReadonlyArray<number>): unknown => {
    const pending = group.call(member, "a", ...args)
    group.run()
    return value(pending)
  }
  call("put", 0, 2000, 1)
  group.put(STATE_MACHINE_ENTRIES.encode("CheckpointRequest", { ignored: Buffer.of() }), OPERATOR_SOURCE)
  group.advance(500)
  const results = [call("total"), call("put", 1500, 2500, 2), call("total")]
  expect(results).toEqual([2000, 2500, 3500])
  const options = { ...group.membership, replica: ReplicaId("gate"), build: buildOf(candidate) }
  const gate = new CandidateBuildVerifier(
    { ...options, definitions: defineActors([candidate]), determinism: "guarded" },
    { votes: 2, holders: 2, from: 1, stated: defineActors([running]) },
  )
  const step = (input: BuildVerifierInput): void => {
    for (const output of gate.step(input))
      if (output._tag === "Request")
        for (const answer of transferRepliesTo(group.node(output.to).disk.checkpoints, output.request))
          step({ _tag: "Answer", from: output.to, answer })
  }
  const { entries } = group.log
  step({ _tag: "Entries", entries })
  step({ _tag: "Tick" })
  step({ _tag: "Attached", log: { lastSeq: entries.length } })
  step({ _tag: "Entries", entries: entries.slice(gate.status.from - 1) })
  return Object.fromEntries(
    Array.from(gate.status.methods, ([method, { differing, compared }]) => [
      method,
      `${differing} of ${compared}`,
    ]),
  )
}

describe("the upgrade gate", () => {
  it.each([
    ["passes an equal build of a class with pages", tableLedger(), tableLedger(), ["0 of 1", "0 of 2"]],
    ["keeps the pages of the two builds apart", tableLedger(), tableLedger({ fee: 1 }), ["0 of 1", "1 of 2"]],
    ["passes a migration from an array to a table", ArrayLedger, tableLedger(), ["0 of 1", "0 of 2"]],
    ["finds a migration that loses an entry", ArrayLedger, tableLedger({ lost: 1 }), ["1 of 1", "2 of 2"]],
  ])("%s", (_, running, candidate, [put, total]) => {
    expect(compare(running, candidate)).toEqual({ "Ledger.put": put, "Ledger.total": total })
  })
})
