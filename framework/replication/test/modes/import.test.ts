import { STATE_METHOD } from "@lockstep/actor"
import { encodeIntoSharedBuffer, encodeState, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { Call, value } from "../harness/call.ts"
import { CLIENT } from "../harness/network.ts"
import { Quorums, Tallies } from "./leaderless/harness.ts"
import { ask, baskets, heal } from "./multi-master/harness.ts"

const STATE = STATE_METHOD.name

describe("an import in a mode that merges", () => {
  it("adds elements, and replaces or removes values only if told", () => {
    const cluster = baskets()
    ask(cluster, "add", "a", 0)
    ask(cluster, "put", "a", "old")
    const load = (action: string) => {
      cluster.renewClient(undefined, `_operator--rqhmv${action}`)
      const results = [1, 2].map(() =>
        ask(cluster, STATE, "a", action, encodeState({ total: 5, items: ["new"] }), 0),
      )
      cluster.renewClient()
      return [...results, ask(cluster, "get", "a"), ask(cluster, "list", "a")]
    }
    expect(load("create")).toEqual(["merged", "kept", 0, ["new", "old"]])
    expect(load("overwrite")).toEqual(["changed", "unchanged", 5, ["new"]])
  })

  it("finds the first attempt if it is repeated at a site that lacks it", () => {
    const cluster = baskets()
    const [first, ...others] = ["r0", "r1", "r2"].map(ReplicaId) as [ReplicaId, ...Array<ReplicaId>]
    const row = ["create", encodeState({ total: 5 }), 0]
    cluster.network.isLost = () => true
    cluster.network.partition([[CLIENT, first], others])
    cluster.renewClient(undefined, "_operator--rqhmv1")
    expect(ask(cluster, STATE, "a", ...row)).toBe("created")
    cluster.renewClient(undefined, "_operator--rqhmv2")
    const adoptAll = () => {
      cluster.client.step({ _tag: "Compare", nowMs: cluster.nowMs })
      cluster.advance(100)
      return cluster.client.protocol.adoptAll?.()
    }
    cluster.network.partition([[first], [CLIENT, ...others]])
    ask(cluster, STATE, "a", "check", encodeState({}), 0) // settles at another site
    expect(adoptAll()).toEqual([first])
    cluster.network.partition([])
    expect(adoptAll()).toEqual([])
    const again = cluster.call(STATE, "a", ...row)
    cluster.advance(100)
    heal(cluster)
    expect(value(again)).toBe("unchanged")
  })

  it("counts once if every site imports while it is cut off", () => {
    const cluster = baskets()
    for (const near of cluster.names) {
      cluster.renewClient(undefined, `_operator--rqhmv${near}`)
      cluster.network.partition(cluster.names.map((name) => (name === near ? [CLIENT, name] : [name])))
      expect(ask(cluster, STATE, "a", "create", encodeState({ total: 5 }), 0)).toBe("created")
    }
    cluster.network.partition([])
    heal(cluster)
    cluster.renewClient()
    expect(ask(cluster, "get", "a")).toBe(5)
  })

  it("counts once if every owner imports while it is cut off", () => {
    const group = new Quorums(Tallies, { r: 1, w: 1 })
    const load = (name: string) => {
      group.renewClient(undefined, `_operator--rqhmv${name}`)
      return value(group.ended(group.call(STATE, "a", "create", encodeState({ all: { x: 5 } }), 0)))
    }
    for (const near of group.names) {
      group.network.partition(group.names.map((name) => (name === near ? [CLIENT, name] : [name])))
      expect(load(near)).toBe("created")
    }
    group.network.partition([])
    group.heal()
    group.advance(30_000)
    expect(load("again")).toBe("unchanged")
  })

  it.each(["r0", "r1", "r2"].map(ReplicaId))(
    "finds the first attempt if only the owner %s has it",
    (owner) => {
      const group = new Quorums(Tallies, { r: 1, w: 1 })
      const args = encodeIntoSharedBuffer(["create", encodeState({ all: { x: 5 } }), 0])
      const load = (r: number) => {
        group.renewClient(undefined, `_operator--rqhmv${r}`)
        const call = Object.assign(
          new Call({ type: "Tallies", member: STATE, key: "a", args, trace: undefined }),
          { r },
        )
        group.client.step({ _tag: "Submit", calls: [call], nowMs: group.nowMs })
        group.client.flush()
        group.advance(1500)
        return call
      }
      group.lose(["Write", "Compare", "Compared"])
      group.network.partition([[CLIENT, owner], group.names.filter((name) => name !== owner)])
      expect(value(load(1))).toBe("created")
      group.network.partition([])
      group.advance(2000)
      const again = load(3)
      group.heal()
      expect(value(again)).toBe("unchanged")
    },
  )
})
