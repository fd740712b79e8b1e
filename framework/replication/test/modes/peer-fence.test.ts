import { Command, Query, Replicated } from "@lockstep/actor"
import { ReplicaId } from "@lockstep/core"
import { decode, encode } from "@lockstep/core/codec"
import { crdt, multiMaster, PNCounter, primaryBackup } from "@lockstep/replication"
import { describe, expect, it, vi } from "vitest"
import { LeaderlessPeerMessage } from "../../src/modes/leaderless/message.ts"
import * as sites from "../../src/modes/multi-master/message.ts"
import * as backups from "../../src/modes/primary-backup/message.ts"
import { value } from "../harness/call.ts"
import { Cluster } from "../harness/cluster.ts"
import { Quorums } from "./leaderless/harness.ts"

const merging = multiMaster({ conflicts: crdt(), replicas: 3 })

@Replicated({ name: "Tally", version: 1, mode: merging })
class Tally {
  readonly total = new PNCounter()

  @Command()
  add(amount: number): number {
    this.total.add(amount)
    return this.total.value
  }

  @Query()
  get(): number {
    return this.total.value
  }
}

/** For each mode, a group, and a function that rewrites a peer's message as Lockstep 0.2.0 sends it. */
const MODES: Record<string, [() => Cluster, (bytes: Uint8Array, from: ReplicaId) => Uint8Array | false]> = {
  primaryBackup: [
    () => new Cluster(primaryBackup({ replication: "synchronous" })),
    (bytes) => {
      const one = backups.decodeMessage(bytes)
      return (
        one?._tag === "Acknowledgement" &&
        backups.encodeAcknowledgement({ ...one, incarnation: one.incarnation.replace(/v$/, "") })
      )
    },
  ],
  multiMaster: [
    () => new Cluster(merging, { actors: [Tally] }),
    (bytes, from) => {
      const one = sites.decodeMessage(bytes)
      return one?._tag === "Seen" && sites.encodeMessage({ ...one, heard: new Map(one.heard).set(from, "2") })
    },
  ],
  leaderless: [
    () => new Quorums(Tally),
    (bytes) => {
      const one = decode(LeaderlessPeerMessage, bytes)
      return one._tag === "Heartbeat" && encode(LeaderlessPeerMessage, { ...one, run: one.run.slice(1) })
    },
  ],
}

describe.each(Object.entries(MODES))("a %s replica", (_, [create, asOutdated]) => {
  it("reports a peer of Lockstep 0.2.0 once, and acts on none of its messages until it is upgraded", () => {
    const cluster = create()
    cluster.advance(3000)
    value(cluster.call("add", "a", 1))
    const old = cluster.names.findLast(
      (name) => cluster.replica(name).status.term?.isPrimary !== true,
    ) as ReplicaId
    const sent = cluster.seen.peerMessages.filter(({ from }) => from === old)
    const { to, bytes } = sent.findLast((one) => asOutdated(one.bytes, old)) as (typeof sent)[number]
    const outputsFor = (message: Uint8Array) => {
      using step = vi.spyOn(cluster.node(to), "step")
      cluster.step(to, { _tag: "Peer", from: old, bytes: message })
      return step.mock.results[0]?.value
    }
    const outdated = asOutdated(bytes, old) as Uint8Array
    expect(outputsFor(outdated)).toMatchObject([{ event: { event: "outdated-replica", peer: old } }])
    const others = sent.filter((one) => !asOutdated(one.bytes, old)).map((one) => one.bytes)
    expect([outdated, ...others].flatMap(outputsFor)).toEqual([])
    outputsFor(bytes)
    expect(outputsFor(outdated)).toHaveLength(1)
  })
})
