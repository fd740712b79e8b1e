import { CORE_ENTRIES, defineEntries, digest, OPERATOR_SOURCE, ReplicaId } from "@lockstep/core"
import { PRIMARY_BACKUP_ENTRIES, STATE_MACHINE_ENTRIES } from "@lockstep/replication"
import { describe, expect, it } from "vitest"

describe("the kinds of log entries", () => {
  it("keep their numbers, and no two modes share one", () => {
    const rows = Object.entries({ ...STATE_MACHINE_ENTRIES.kinds, ...PRIMARY_BACKUP_ENTRIES.kinds })
    expect(
      rows.toSorted(([, a], [, b]) => a.kind - b.kind).map(([tag, { kind }]) => `${kind} ${tag}`),
    ).toEqual([
      "0 Opening",
      "1 Batch",
      "2 Attestation",
      "3 Reconfiguration",
      "4 Upgrade",
      "5 Renewal",
      "6 Candidacy",
      "7 BuildAnnouncement",
      "8 AbandonBuild",
      "9 CheckpointRequest",
      "10 Messaging",
      "11 Compaction",
      "12 EarlyCheckpoint",
      "13 Stuck",
      "14 Finished",
      "15 Skip",
      "16 Lift",
      "17 UncleanElection",
      "18 Split",
      "19 RulesAnnouncement",
      "20 ErasuresSaved",
      "21 QuarantineRequest",
      "22 Secret",
      "23 CodeAnnouncement",
      "24 ChangeAllowance",
    ])
  })

  it("cannot share a number within a table", () => {
    expect(() => defineEntries({ ...CORE_ENTRIES.kinds, Twin: CORE_ENTRIES.kinds.Opening })).toThrow(
      "different numbers",
    )
  })

  it("count only if the log has recorded the right writer", () => {
    const candidate = { replica: ReplicaId("r0"), incarnation: "a" }
    const candidacy = PRIMARY_BACKUP_ENTRIES.encode("Candidacy", {
      candidate,
      term: 1,
      after: 0,
      lastTerm: 0,
      position: 0,
    })
    const waiver = CORE_ENTRIES.encode("AbandonBuild", { answered: 1 })
    const tagsOf = (payload: Uint8Array) =>
      ["replica.r0", "replica.r1", OPERATOR_SOURCE].map(
        (source) => PRIMARY_BACKUP_ENTRIES.read({ source, payload })?._tag,
      )
    expect(tagsOf(candidacy)).toEqual(["Candidacy", undefined, undefined])
    expect(tagsOf(waiver)).toEqual([undefined, undefined, "AbandonBuild"])
  })

  it("keep the bytes of an unclean election, which only the operator may write", () => {
    const candidate = { replica: ReplicaId("r0"), incarnation: "a" }
    const payload = PRIMARY_BACKUP_ENTRIES.encode("UncleanElection", { candidate, term: 2, after: 7 })
    expect(payload.toString("hex")).toBe("4c1102723001610207")
    expect(
      ["replica.r0", OPERATOR_SOURCE].map((source) => PRIMARY_BACKUP_ENTRIES.read({ source, payload })?._tag),
    ).toEqual([undefined, "UncleanElection"])
  })

  it("keep the bytes of a secret, which only a replica may write", () => {
    const secret = digest("")
    const payload = STATE_MACHINE_ENTRIES.encode("Secret", { replica: ReplicaId("r0"), secret })
    expect(payload.toString("latin1")).toBe(`L\x16\x02r0${secret}`)
    expect(
      ["replica.r0", "client.r0"].map((source) => STATE_MACHINE_ENTRIES.read({ source, payload })?._tag),
    ).toEqual(["Secret", undefined])
  })

  it("keep the bytes of verdicts", () => {
    const [replica, execution] = [ReplicaId("r0"), { seq: 18, index: 3 }]
    const statement = {
      replica,
      incarnation: "a",
      execution,
      round: 1,
      isProven: true,
      voters: [replica],
      epoch: 2,
      seen: 20,
    }
    const entries = [
      STATE_MACHINE_ENTRIES.encode("Stuck", statement),
      STATE_MACHINE_ENTRIES.encode("Finished", { replica, execution }),
      STATE_MACHINE_ENTRIES.encode("Skip", { execution }),
      STATE_MACHINE_ENTRIES.encode("Lift", {}),
    ]
    expect(entries.map((bytes) => bytes.toString("hex"))).toEqual([
      "4c0d027230016112030101010272300214",
      "4c0e0272301203",
      "4c0f1203",
      "4c10",
    ])
  })

  it.each([
    ["a checkpoint request with trailing bytes", "4c09ffff", { _tag: "CheckpointRequest" }],
    ["a compaction with trailing bytes", "4c0b06ffff", { _tag: "Compaction", resultsUpTo: 5 }],
    [
      "a malformed messaging entry, which still counts as one",
      "4c0aff",
      { _tag: "Messaging", entry: undefined },
    ],
    ["an entry of another mode", "4c05ff", { _tag: "Unknown", kind: 5 }],
  ])("tolerate %s", (_name, hex, envelope) => {
    const payload = Buffer.from(hex, "hex")
    expect(STATE_MACHINE_ENTRIES.read({ source: OPERATOR_SOURCE, payload })).toMatchObject(envelope)
  })
})
