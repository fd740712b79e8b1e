import { encodePeerReport, decodePeerReport, ReplicaId } from "@lockstep/core"
import { primaryBackup, type PrimaryBackupOptions } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { Cluster } from "../../harness/cluster.ts"

const SYNCHRONOUS = { replication: "synchronous" } as const
const ASYNCHRONOUS = { replication: "asynchronous" } as const

function startGroup(options: PrimaryBackupOptions) {
  const group = new Cluster(primaryBackup(options))
  group.advance(1000)
  const primary = group.primary ?? ReplicaId("none")
  const [first = primary, second = primary] = group.names.filter((name) => name !== primary)
  return { group, primary, first, second }
}

function restart(group: Cluster, name: ReplicaId, options: PrimaryBackupOptions): void {
  group.stop(name)
  group.start(name, { mode: primaryBackup(options) })
}

const haltedOf = (group: Cluster) =>
  group.names.flatMap((name) => {
    const { halted } = group.node(name).protocol?.status ?? {}
    return halted === undefined ? [] : [{ name, ...halted }]
  })

describe("a replica started with different settings from its group", () => {
  it.each<[string, PrimaryBackupOptions, PrimaryBackupOptions]>([
    ["asynchronous", SYNCHRONOUS, ASYNCHRONOUS],
    ["synchronous", ASYNCHRONOUS, SYNCHRONOUS],
    ["a longer lease", SYNCHRONOUS, { ...SYNCHRONOUS, timing: { leaseMs: 3000 } }],
    [
      "more acknowledgements",
      { replication: "semi-synchronous" },
      { replication: "semi-synchronous", acknowledgements: 2 },
    ],
  ])("halts and reports both settings: %s", (_, options, other) => {
    const { group, primary, first } = startGroup(options)
    restart(group, first, other)
    group.advance(1200)
    const [halted, ...others] = haltedOf(group)
    expect(others).toEqual([])
    expect(halted).toMatchObject({ name: first, reason: "other-setting" })
    expect(halted?.detail).toContain(`started with primary-backup, ${other.replication}`)
    expect(halted?.detail).toContain(`${primary} with primary-backup, ${options.replication}`)
    group.advance(5000)
    expect(group.primary).toBe(primary)
    expect(group.call("add", "a", 1)).toEqual({ outcome: { _tag: "Returned", value: 1 } })
  })

  it("halts if it is in the minority after a full restart", () => {
    const { group, primary, first, second } = startGroup(SYNCHRONOUS)
    for (const name of group.names) group.stop(name)
    group.start(primary)
    group.start(first, { mode: primaryBackup(ASYNCHRONOUS) })
    group.start(second, { mode: primaryBackup(ASYNCHRONOUS) })
    group.advance(5000)
    expect(haltedOf(group)).toMatchObject([{ name: primary, reason: "other-setting" }])
    restart(group, primary, ASYNCHRONOUS)
    group.advance(5000)
    expect(haltedOf(group)).toEqual([])
    expect(group.call("add", "a", 1)).toEqual({ outcome: { _tag: "Returned", value: 1 } })
  })

  it("keeps running if the difference affects only itself", () => {
    const { group, first } = startGroup(SYNCHRONOUS)
    restart(group, first, { ...SYNCHRONOUS, inSyncMin: 2, timing: { backupTimeoutMs: 700 } })
    group.advance(5000)
    expect(haltedOf(group)).toEqual([])
    expect(group.isWhole).toBe(true)
  })

  it("ignores a peer report sent under another replica's name", () => {
    const { group, primary, first, second } = startGroup(SYNCHRONOUS)
    const report = group.seen.peerMessages
      .filter(({ from }) => from === primary)
      .flatMap(({ bytes }) => {
        try {
          return [decodePeerReport(bytes)]
        } catch {
          return []
        }
      })
      .at(-1)
    if (report === undefined) throw new Error("the primary has told its peers nothing of itself")
    const bytes = encodePeerReport({ ...report, setting: "another one" })
    group.tell(first, { _tag: "Peer", from: second, bytes })
    expect(haltedOf(group)).toEqual([])
    group.tell(first, { _tag: "Peer", from: primary, bytes })
    expect(haltedOf(group)).toMatchObject([{ name: first }])
  })
})
