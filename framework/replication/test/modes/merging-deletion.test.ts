import {
  type ActorContext,
  Command,
  type KeyPage,
  KEYS_CALL_KEY,
  KEYS_METHOD,
  Query,
  Replicated,
} from "@lockstep/actor"
import { encode, type ReplicaId } from "@lockstep/core"
import { crdt, multiMaster, ORSet, PNCounter, type ReplicaOutput } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { decode, encode as encodeWith } from "@lockstep/core/codec"
import { LeaderlessPeerMessage } from "../../src/modes/leaderless/message.ts"
import { LeaderlessJournalRecord } from "../../src/modes/leaderless/record.ts"
import { value } from "../harness/call.ts"
import { Cluster } from "../harness/cluster.ts"
import { CLIENT } from "../harness/network.ts"
import type { Node } from "../harness/node.ts"
import { Quorums } from "./leaderless/harness.ts"

const mode = multiMaster({ conflicts: crdt(), replicas: 3 })

@Replicated({ name: "Account", version: 1, mode, onError: "rollback" })
class Account {
  readonly total = new PNCounter()
  readonly notes = new ORSet<string>()

  @Command()
  add(amount: number, note: string): string {
    this.total.add(amount)
    this.notes.add(note)
    return note
  }

  @Command()
  close(context: ActorContext): void {
    context.delete()
  }

  @Command()
  failToClose(context: ActorContext): void {
    context.delete()
    throw new RangeError("not today")
  }

  @Query()
  get(): string {
    return `${this.total.value} ${this.notes.values.join()}`.trim()
  }
}

/** Long enough for a leaderless row to keep its deltas. */
const SECRET = "secret".repeat(100)
const SECRET_SUM = 987_654_321_987
const OPTIONS = { checkpointEveryBatches: 4, checkpointEveryBytes: 200 }

const MODES = {
  multiMaster(): Cluster {
    const cluster = new Cluster(mode, { actors: [Account], ...OPTIONS })
    cluster.advance(100)
    return cluster
  },
  leaderless: (): Cluster => new Quorums(Account, OPTIONS),
}

describe.each(Object.entries(MODES))("deletion in the %s mode", (_, create) => {
  it("gives the next call a fresh actor, is undone by a rollback, and is not listed", () => {
    const cluster = create()
    for (const key of ["ann", "bob"]) ask(cluster, "add", key, 5, "old")
    expect(settled(cluster, "failToClose", "ann").outcome?._tag).toBe("Threw")
    expect(ask(cluster, "get", "ann")).toBe("5 old")
    ask(cluster, "close", "ann")
    ask(cluster, "close", "nobody")
    expect([ask(cluster, "get", "ann"), keysOf(cluster)]).toEqual(["0", ["bob"]])
    ask(cluster, "add", "ann", 1, "new")
    expect([ask(cluster, "get", "ann"), keysOf(cluster)]).toEqual(["1 new", ["ann", "bob"]])
  })

  it("does not come back from a replica that was down, and is then erased from every disk", () => {
    const cluster = create()
    const [r0, r1, r2] = cluster.names as [ReplicaId, ReplicaId, ReplicaId]
    ask(cluster, "add", "ann", SECRET_SUM, SECRET)
    cluster.advance(200)
    cluster.stop(r2)
    ask(cluster, "get", "ann")
    ask(cluster, "close", "ann")
    for (let i = 0; i < 12; i++) ask(cluster, "add", "bob", 1, "kept")
    expect(compact(cluster, [r0, r1])).toEqual(
      Array(2).fill("has not caught up with r2, and may lack deletions"),
    )
    expect(cluster.names.map((name) => holds(cluster.node(name), SECRET))).toEqual([false, false, true])
    expect(holds(cluster.node(r0), BigInt(SECRET_SUM))).toBe(true)
    cluster.restart(r2)
    expect(compact(cluster, cluster.names)).toEqual([undefined, undefined, undefined])
    for (const node of cluster.nodes.values())
      expect([holds(node, SECRET), holds(node, BigInt(SECRET_SUM))]).toEqual([false, false])
    for (const name of cluster.names) cluster.restart(name)
    cluster.advance(3000)
    expect(new Set(cluster.names.map((name) => cluster.replica(name).status.stateDigest())).size).toBe(1)
    expect([ask(cluster, "get", "ann"), ask(cluster, "get", "bob"), keysOf(cluster)]).toEqual([
      "0",
      "12 kept",
      ["bob"],
    ])
  })

  it("lets a restarted replica reset a counter while a peer stays down", () => {
    const cluster = create()
    const [r0, r1, r2] = cluster.names as [ReplicaId, ReplicaId, ReplicaId]
    ask(cluster, "add", "ann", 5, "old")
    cluster.advance(1000)
    cluster.stop(r2)
    for (const name of [r0, r1]) {
      cluster.restart(name)
      cluster.advance(1500)
    }
    ask(cluster, "get", "ann")
    ask(cluster, "close", "ann")
    expect(ask(cluster, "get", "ann")).toBe("0")
  })
})

describe("compaction with sloppy quorums", () => {
  it("keeps deleted counter sums, so that a substitute's later increment counts", () => {
    const cluster = new Quorums(Account, { ...OPTIONS, n: 2, r: 1, w: 1, sloppy: true })
    const [first, second, substitute] = cluster.of("ann")
    ask(cluster, "add", "ann", 5, "old")
    ask(cluster, "close", "ann")
    const caveats = compact(cluster, [first, second])
    cluster.network.partition([
      [CLIENT, substitute],
      [first, second],
    ])
    cluster.renewClient()
    ask(cluster, "add", "ann", 1, "new")
    cluster.heal()
    expect(ask(cluster, "get", "ann")).toBe("1 new")
    expect(caveats).toEqual(
      Array(2).fill(expect.stringMatching(/sums of 1 deleted actor, .* sloppy quorums/)),
    )
  })
})

describe("listing in the leaderless mode", () => {
  it("gives each key once over several pages, with a stale owner and during a rebalance", () => {
    const cluster = new Quorums(Account, { replicas: 5 })
    const keys = Array.from({ length: 40 }, (_, i) => `key${i}`).toSorted()
    for (const key of keys.slice(0, 20)) ask(cluster, "add", key, 1, "x")
    cluster.lose(["Write", "Compare"], cluster.names.slice(0, 1))
    for (const key of keys.slice(20)) ask(cluster, "add", key, 1, "x")
    for (const key of keys.slice(0, 10)) ask(cluster, "close", key)
    expect(keysOf(cluster)).toEqual(keys.slice(10))
    cluster.lose([])
    cluster.change(["r0", "r1", "r2"])
    expect(keysOf(cluster)).toEqual(keys.slice(10))
    cluster.advance(4000)
    expect([keysOf(cluster), cluster.copies]).toEqual([keys.slice(10), 3 * keys.length])
  })

  it("merges concurrent versions, each of which still holds what the other has deleted", () => {
    const cluster = new Quorums(Account, { r: 3, w: 1 })
    const [a, b] = cluster.of("ann")
    const alone = (name: ReplicaId, member: string, ...args: ReadonlyArray<unknown>): void => {
      cluster.network.partition([[CLIENT, name], cluster.names.filter((other) => other !== name)])
      cluster.renewClient()
      ask(cluster, member, "ann", ...args)
    }
    const writeOf = (name: ReplicaId): Uint8Array => {
      const record = cluster.node(name).disk.journal.at(-1)?.bytes ?? new Uint8Array()
      const { rows } = decode(LeaderlessJournalRecord, record) as LeaderlessJournalRecord & { _tag: "Rows" }
      const updates = rows.map(([id, row]) => [id, row ?? new Uint8Array()] as const)
      return encodeWith(LeaderlessPeerMessage, {
        _tag: "Write",
        token: 0,
        updates,
        proposal: undefined,
        asksQuiet: false,
      })
    }
    const writes = [a, b].map((name) => {
      alone(name, "add", 1, name)
      const write = writeOf(name)
      alone(name, "close")
      return [name, write] as const
    })
    for (const [from, bytes] of writes) cluster.tell(from === a ? b : a, { _tag: "Peer", from, bytes })
    cluster.lose(["Write", "Compare"])
    cluster.network.partition([])
    cluster.renewClient()
    expect(keysOf(cluster)).toEqual([])
  })

  it("fails instead of omitting keys while a range has no read quorum", () => {
    const cluster = new Quorums(Account, { replicas: 5 })
    const [first, second] = cluster.of(KEYS_CALL_KEY)
    for (const name of cluster.names) if (name !== first && name !== second) cluster.stop(name)
    expect(settled(cluster, KEYS_METHOD.name, KEYS_CALL_KEY, "").error?.name).toBe("NoQuorum")
  })
})

function settled(cluster: Cluster, member: string, key: string, ...args: ReadonlyArray<unknown>) {
  cluster.client.reads = "eventual"
  const call = cluster.call(member, key, ...args)
  while (call.settled === 0) cluster.advance(50)
  return call
}

function ask(cluster: Cluster, member: string, key: string, ...args: ReadonlyArray<unknown>): unknown {
  return value(settled(cluster, member, key, ...args))
}

function keysOf(cluster: Cluster): ReadonlyArray<string> {
  const keys: Array<string> = []
  for (let cursor: string | null = ""; cursor !== null;) {
    const page = ask(cluster, KEYS_METHOD.name, KEYS_CALL_KEY, cursor) as KeyPage
    keys.push(...page.keys)
    cursor = page.next
  }
  return keys.toSorted()
}

/** Compacts these replicas, erases their journals as the shell does, and returns their caveats. */
function compact(cluster: Cluster, names: ReadonlyArray<ReplicaId>): ReadonlyArray<string | undefined> {
  const done = new Map<ReplicaId, string | undefined>()
  cluster.carryOut = (node: Node, output: ReplicaOutput): void => {
    if (output._tag !== "Compacted") return Cluster.prototype.carryOut.call(cluster, node, output)
    node.disk.trim(output.position + 1)
    done.set(node.name, output.caveat)
  }
  for (const name of names) cluster.step(name, { _tag: "Compact", id: 1 })
  for (let ms = 0; ms < 11_000 && done.size < names.length; ms += 50) cluster.advance(50)
  return names.map((name) => (done.has(name) ? done.get(name) : "no answer"))
}

/** Whether the node's journal or newest checkpoint holds the value. */
function holds({ disk }: Node, secret: unknown): boolean {
  const rows = Array.from(disk.checkpoints.newest?.rows ?? [], ([, bytes]) => bytes)
  return Buffer.concat([...rows, ...disk.journal.map(({ bytes }) => bytes)]).includes(encode(secret))
}
