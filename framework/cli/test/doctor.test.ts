import type { GroupStatusSnapshot } from "@lockstep/operator/readers"
import { openConnection, startServer } from "@lockstep/nats"
import { describe, expect, it } from "vitest"
import { checkCertificates } from "../src/doctor/certificates.ts"
import { checkLogSpace, checkReplicaVolumes, checkServerStorage } from "../src/doctor/disks.ts"
import { type DoctorCheckResult, type DoctorFinding, toDoctorCheckResult } from "../src/doctor/finding.ts"
import { checkClockSkew, checkLogCopies } from "../src/doctor/group.ts"
import { checkBuilds, checkReplicaHealth } from "../src/doctor/replicas.ts"
import { checkServersReplied, checkServerVersions, requestServerReports } from "../src/doctor/servers.ts"
import { generateMissingKeys } from "../src/keys/keys.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Project } from "./program.ts"
import { ACTORS, writeManifest } from "./supervisor.ts"

// Checks against a running group are in doctor.long.test.ts and rendered-group.long.test.ts.

const MIB = 1024 ** 2
const findingsOf = (...all: ReadonlyArray<Iterable<DoctorFinding>>) =>
  all.flatMap((some) => Array.from(some, ({ found }) => found))
const containing = (...texts: ReadonlyArray<string>) => texts.map((text) => expect.stringContaining(text))

const WITHOUT_JETSTREAM = `server_name: n0
system_account: SYS
no_auth_user: u
accounts { SYS { users: [{ user: u, password: p }], mappings { lockstep.settings: "$SYS.REQ.SERVER.PING.JSZ" } } }`
const SERVER = {
  name: "n0",
  version: "2.9.30",
  syncsAlways: true,
  storeBytesMax: 64 * MIB,
  clockAheadMs: 900,
}
const SURVEY = {
  rosters: [{ voters: ["r0", "r1", "surge"], standbys: [] }],
  silent: ["surge"],
  logs: [
    {
      partition: 0,
      lastSeq: 9,
      bytes: 60 * MIB,
      bytesMax: 64 * MIB,
      copiesWanted: 1,
      copies: [{ server: "n0", isCurrent: true }],
    },
  ],
  replicas: [
    {
      replica: "r0",
      clockAheadMs: -3000,
      partitions: [{ partition: 0, halted: { reason: "log-gap", detail: "a gap" } }],
    },
    {
      replica: "r1",
      disk: { freeBytes: 258 * MIB, totalBytes: 1024 * MIB },
      partitions: [{ partition: 0, onProbation: true }],
    },
    {
      replica: "r2",
      release: "f00d",
      partitions: [{ partition: 0, caughtUp: true, applied: 7, log: { damaged: [{ server: "n0" }] } }],
    },
  ].map((report) => Object.assign(report, { build: "b1", live: true, mode: { usesLog: true } })),
} as unknown as GroupStatusSnapshot

describe("lockstep doctor", () => {
  it("runs the offline checks without a group, and reports the others as unknown", async () => {
    using project = new Project({ "actors.js": ACTORS })
    await writeManifest(project, {
      replicas: ["r0", "r1", "r2"].map((name) => ({ name, host: "localhost" })),
    })
    const { code, stdout, stderr } = await project.run("doctor", "--json")
    expect([code, stderr]).toEqual([1, expect.stringContaining("zones, certificates, servers.")])
    const checks: ReadonlyArray<DoctorCheckResult> = JSON.parse(stdout)
    expect(Object.fromEntries(checks.map((one) => [one.check, one]))).toMatchObject({
      zones: { findings: [{ found: expect.stringContaining("holds 3 replicas") }] },
      servers: { findings: [{ remedy: "lockstep keys" }] },
      fsync: { result: "unknown" },
    })
  })

  it("reports certificates a month before they expire", async () => {
    using project = new Project()
    await writeManifest(project)
    const manifest = readManifest(project.path("lockstep.yaml"))
    await generateMissingKeys(manifest)
    const after = (days: number) => findingsOf(checkCertificates(manifest, Date.now() + days * 86_400_000))
    expect(after(690)).toEqual([])
    expect(after(710)).toEqual(containing("n0.pem expires on", "n1.pem expires on", "n2.pem expires on"))
    expect(after(4000)[0]).toContain("ca.pem expired on")
  })

  it.each([
    ["2.15.4", [], "ok"],
    ["2.15.3", [], "failed"],
    ["2.15.3", ["old-server"], "warning"],
    ["2.15.0", ["old-server"], "failed"],
  ])("judges nats-server %s, with the accepted risks %j, as %s", async (version, accept, result) => {
    using project = new Project()
    await writeManifest(project, { existingCluster: { accept } })
    const observed = checkServerVersions(readManifest(project.path("lockstep.yaml")), [
      { ...SERVER, version },
    ])
    expect(toDoctorCheckResult("server versions", observed)).toMatchObject({ result })
  })

  it("finds problems in the reports of servers and replicas", async () => {
    using project = new Project()
    await writeManifest(project)
    const manifest = readManifest(project.path("lockstep.yaml"))
    expect(
      findingsOf(checkServerVersions(manifest, [SERVER]), checkClockSkew([SERVER], SURVEY.replicas)),
    ).toEqual(containing("2.9.30", "r0 is 3 s behind"))
    expect(findingsOf(checkLogCopies(manifest, SURVEY))).toEqual(
      containing("configured with 1 copies, but the manifest specifies 3", "is missing entries"),
    )
    const servers = manifest.log.servers.flatMap((one) => [one, { ...one, name: `${one.name}b` }])
    const copies = ["n0", "n0b", "n1"].map((server) => ({ server, isCurrent: true }))
    const crowded = {
      replicas: [],
      logs: [{ partition: 0, copiesWanted: 3, copies }],
    } as unknown as GroupStatusSnapshot
    expect(findingsOf(checkLogCopies({ ...manifest, log: { ...manifest.log, servers } }, crowded))).toEqual(
      containing("too many copies in one zone"),
    )
    expect(findingsOf(checkReplicaHealth(manifest, SURVEY))).toEqual(
      containing(
        "r0 has halted: a gap",
        "r1 is on probation",
        "r2 is running but is not a voting member",
        "r2 is behind: it has executed 7 of 9",
      ),
    )
    expect(findingsOf(checkBuilds(manifest, SURVEY))).toEqual(
      containing("build b1 on r0, r1; build b1 of release f00d on r2", "surge, the temporary voter"),
    )
  })

  it.for([
    ["log-rewritten", /restore that log from a backup/],
    ["state-diverged", /^find the cause with lockstep inspect --dissents/],
    ["store-damaged", /^check its disk/],
    ["other-setting", /^start it with the same code/],
    ["wrong-build", /^start it with the same code/],
  ] as const)("gives the remedy for a replica that has halted with %s", async ([reason, remedy]) => {
    using project = new Project({ "actors.js": ACTORS })
    await writeManifest(project)
    const replicas = [{ replica: "r0", partitions: [{ partition: 0, halted: { reason } }] }]
    const survey = { ...SURVEY, replicas } as unknown as GroupStatusSnapshot
    expect([...checkReplicaHealth(readManifest(project.path("lockstep.yaml")), survey)]).toMatchObject([
      { remedy: expect.stringMatching(remedy) },
    ])
  })

  it("gives the remedy for a partition whose voters all have different states", async () => {
    using project = new Project({ "actors.js": ACTORS })
    await writeManifest(project)
    const replicas = [
      { replica: "r0", live: true, mode: {}, partitions: [{ partition: 0, caughtUp: true, disputed: 8 }] },
    ]
    const survey = { ...SURVEY, silent: [], replicas } as unknown as GroupStatusSnapshot // as much as it reads
    expect([...checkReplicaHealth(readManifest(project.path("lockstep.yaml")), survey)]).toMatchObject([
      { found: expect.stringContaining("same state at entry 8"), remedy: expect.stringContaining("correct") },
    ])
  })

  it("says to restart a server that has turned JetStream off", async () => {
    using project = new Project({ "nats.conf": WITHOUT_JETSTREAM })
    await writeManifest(project, { log: { copies: 1, servers: [{ name: "n0", host: "localhost" }] } })
    const manifest = readManifest(project.path("lockstep.yaml"))
    await using server = await startServer({ configFile: project.path("nats.conf") })
    await using connection = await openConnection(
      { servers: server.url, name: "test" },
      undefined,
      "messages",
    )
    expect([...checkServersReplied(manifest, await requestServerReports(connection, manifest))]).toEqual([
      { found: expect.stringContaining("turned JetStream off"), remedy: expect.stringContaining("restart") },
    ])
  })

  it("compares real volumes with the logs of all groups", async () => {
    using project = new Project()
    await writeManifest(project)
    const manifest = readManifest(project.path("lockstep.yaml"))
    expect(findingsOf(checkServerStorage(manifest, 1, [SERVER]))).toEqual([])
    expect(findingsOf(checkServerStorage(manifest, 2, [SERVER]))).toEqual(containing("may grow to 128 MiB"))
    expect(findingsOf(checkReplicaVolumes(manifest, [SURVEY, SURVEY]), checkLogSpace(SURVEY))).toEqual(
      containing("needs 264 MiB", "60 MiB of 64 MiB"),
    )
    await writeManifest(project, { kubernetes: { image: "bank", storage: "2Gi" } })
    expect(findingsOf(checkReplicaVolumes(readManifest(project.path("lockstep.yaml")), [SURVEY]))).toEqual([
      "the volume of replica r1 holds 1 GiB, but kubernetes.storage is 2 GiB",
    ])
  })
})
