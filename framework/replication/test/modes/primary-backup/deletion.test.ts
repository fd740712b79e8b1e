import { type ActorContext, Command, KEYS_CALL_KEY, KEYS_METHOD, Query, Replicated } from "@lockstep/actor"
import { encode, type ReplicaId, sliceOf } from "@lockstep/core"
import { decodeRecord, type ReplicaOutput } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { Call, value } from "../../harness/call.ts"
import { type Group, LinkedGroups, SYNCHRONOUS } from "./linked-groups.ts"

@Replicated({ name: "Secret", version: 1, mode: SYNCHRONOUS, group: "near" })
class Secret {
  text = ""

  @Command()
  keep(text: string): string {
    return (this.text = text)
  }

  @Command()
  forget(context: ActorContext): void {
    context.delete()
  }

  @Query()
  read(): string {
    return this.text
  }
}

function keysOf(group: Group): ReadonlyArray<string> {
  const keys: Array<string> = []
  for (let cursor: string | null = ""; cursor !== null;) {
    const page = value(group.call(KEYS_METHOD.name, KEYS_CALL_KEY, cursor)) as {
      keys: Array<string>
      next: string | null
    } // a `KeyPage`
    keys.push(...page.keys)
    cursor = page.next
  }
  return keys.toSorted()
}

/** Asks replicas to compact, and returns the list that collects their answers. */
function compact(group: Group, replicas: ReadonlyArray<ReplicaId>) {
  const answers: Array<ReplicaOutput & { readonly _tag: "Compacted"; readonly replica: ReplicaId }> = []
  const carryOut = group.carryOut.bind(group)
  group.carryOut = (node, output) =>
    output._tag === "Compacted"
      ? void answers.push({ ...output, replica: node.name })
      : carryOut(node, output)
  for (const replica of replicas) group.tell(replica, { _tag: "Compact", id: 7 })
  return answers
}

describe("deletion at a primary", () => {
  it("removes the actor from every replica and from the keys, also after a failover", () => {
    const world = new LinkedGroups({ near: Secret })
    const { near } = world
    for (let i = 0; i < 10; i++) for (const key of ["a", "b"]) near.call("keep", key, "text")
    near.call("forget", "a")
    expect(keysOf(near)).toEqual(["b"])
    near.restart(near.leader)
    world.advance(2500)
    expect([keysOf(near), value(near.call("read", "a"))]).toEqual([["b"], ""])
    expect(near.names.map((name) => near.replica(name).status.actors)).toEqual([1, 1, 1])
  })

  it("keeps idempotency keys until they expire, and then removes the tombstone", () => {
    const world = new LinkedGroups({ near: Secret })
    const { near } = world
    const keepOnce = (): void => {
      const args = sliceOf(encode({ args: ["text"], key: "once" }))
      const call = new Call({ type: "Secret", member: "keep", key: "a", args, trace: undefined })
      near.client.step({ _tag: "Submit", calls: [call], nowMs: near.nowMs })
      near.run()
    }
    keepOnce()
    near.call("forget", "a")
    keepOnce()
    expect(keysOf(near)).toEqual([])
    const before = near.term()?.committed ?? 0
    for (const node of near.nodes.values()) node.clockAheadMs = 25 * 3_600_000
    world.advance(300)
    const records = near.node(near.leader).disk.journal.map(({ bytes }) => decodeRecord(bytes))
    expect(records.filter(({ position }) => position > before)).toMatchObject([
      { count: 0, rows: [{ key: "a", bytes: Buffer.of() }] },
    ])
  })

  it("is the only change that needs the new record format", () => {
    const { near } = new LinkedGroups({ near: Secret })
    near.call("keep", "a", "text")
    near.call("forget", "a")
    const { journal } = near.node(near.leader).disk
    expect(journal.map(({ bytes }) => [bytes[0], decodeRecord(bytes).rows.length])).toEqual([
      [0x53, 0],
      [0x53, 1],
      [0x54, 1],
    ])
  })
})

describe("compaction in primary-backup mode", () => {
  it("leaves a deleted actor's data in no checkpoint, and does not ship it to a new backup", () => {
    const world = new LinkedGroups({ near: Secret })
    const { near } = world
    near.call("keep", "a", "private")
    near.renewClient() // the first client's session keeps its last result
    near.call("forget", "a")
    const answers = compact(near, near.names)
    world.advance(1200)
    const { committed: position } = near.term() ?? {}
    expect(answers).toMatchObject(near.names.map(() => ({ id: 7, position, caveat: undefined })))
    const [fresh = near.leader] = near.backups
    near.node(fresh).lose()
    near.start(fresh)
    world.advance(1500)
    const stored = near.names.flatMap((name) =>
      Array.from(near.node(name).disk.checkpoints.newest?.rows ?? [], ([, bytes]) => bytes),
    )
    const files = Buffer.concat([...stored, ...near.node(fresh).disk.journal.map(({ bytes }) => bytes)])
    expect([near.isWhole, stored.length > 0, files.includes("private")]).toEqual([true, true, false])
  })

  it("says that a backup without a primary may have missed deletions", () => {
    const world = new LinkedGroups({ near: Secret })
    const { near } = world
    const [backup = near.leader] = near.backups
    near.network.cut.add(backup)
    const answers = compact(near, [backup])
    world.advance(5200)
    expect(answers).toMatchObject([{ caveat: expect.stringContaining("may have missed deletions") }])
  })
})
