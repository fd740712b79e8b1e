import {
  ByteReader,
  ByteWriter,
  Epoch,
  initialRoster,
  InvariantViolated,
  OPERATOR_SOURCE,
  ReplicaId,
} from "@lockstep/core"
import {
  primaryBackup,
  type PrimaryBackupOptions,
  TermTracker,
  primaryBackupRulesOf,
} from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import {
  type PrimaryElectionCandidacy,
  type Incarnation,
  type LeaseRenewal,
  PRIMARY_BACKUP_ENTRIES,
} from "../../../src/modes/primary-backup/term-entry.ts"

const LEASE_MS = 1000
const atMs = (ms: number): bigint => BigInt(ms) * 1_000_000n

/**
 * A group with r0 as primary. All replicas are in sync and hold six records, of which five are known to be
 * committed.
 */
function group(options: PrimaryBackupOptions) {
  const rules = primaryBackupRulesOf(options)
  const names = Array.from({ length: rules.replicas }, (_, i) => ReplicaId(`r${i}`))
  const lives = names.map((replica): Incarnation => ({ replica, incarnation: "first" }))
  const terms = new TermTracker(rules, initialRoster(names))
  const candidacy = (life: Incarnation | undefined, position: number): PrimaryElectionCandidacy => {
    const { term, number: after } = terms.current
    if (life === undefined) throw new Error("there are not so many")
    return { _tag: "Candidacy", candidate: life, term: term + 1, after, lastTerm: term, position }
  }
  for (const life of lives) if (terms.current.term === 0) terms.candidacy(candidacy(life, 0), atMs(0))
  const [primary = lives[0]] = terms.current.inSync
  if (primary === undefined) throw new Error("nobody is the primary")
  const renewal: LeaseRenewal = {
    _tag: "Renewal",
    primary,
    term: 1,
    number: 1,
    leaseMs: LEASE_MS,
    inSync: [primary, ...lives.filter((life) => life !== primary)],
    acknowledgements: terms.acknowledgementsFor(lives.length),
    committed: 5,
    horizon: 6,
    successor: undefined,
    logBelow: 0,
  }
  expect(terms.renew(renewal, atMs(10))).toBe("renewed")
  const backups = lives.filter((life) => life !== primary)
  /** An operator removes all other replicas after the lease has expired. */
  const leave = (staying: ReadonlyArray<Incarnation>): void => {
    const roster = { epoch: Epoch(2), voters: staying.map(({ replica }) => replica), standbys: [] }
    expect(terms.reconfigure(roster, OPERATOR_SOURCE, atMs(5000))).toBe("membership")
  }
  return { terms, primary, backups, candidacy, leave, renewal }
}

describe("an unclean election", () => {
  const candidate = { replica: ReplicaId("late"), incarnation: "first" }
  const election = { _tag: "UncleanElection", candidate, term: 2, after: 1 } as const

  it("lets only its candidate win, and reports the loss", () => {
    const { terms, primary, candidacy } = group({ replication: "asynchronous" })
    terms.apply(election, OPERATOR_SOURCE, atMs(5000))
    expect(terms.candidacy(candidacy(primary, 6), atMs(5001))).toBe("nothing")
    expect(terms.candidacy(candidacy(candidate, 2), atMs(5002))).toBe("elected")
    expect(terms.current).toMatchObject({ term: 2, inSync: [candidate], start: 2, lossWindow: 4 })
  })

  it.for([
    ["during a lease", "asynchronous", election, 1009],
    ["after a later renewal", "asynchronous", { ...election, after: 0 }, 5000],
    ["after another election", "asynchronous", { ...election, term: 1 }, 5000],
    ["in a synchronous group", "synchronous", election, 5000],
  ] as const)("has no effect %s", ([, replication, entry, timeMs]) => {
    const { terms } = group({ replication })
    const before = terms.current
    terms.apply(entry, OPERATOR_SOURCE, atMs(timeMs))
    expect(terms.current).toEqual(before)
  })
})

describe("an election", () => {
  it("ignores a candidacy during the lease, which only a wrong clock sends", () => {
    const { terms, backups, candidacy } = group({ replication: "synchronous" })
    expect(terms.candidacy(candidacy(backups[0], 6), atMs(10 + LEASE_MS - 1))).toBe("nothing")
    expect(terms.candidacy(candidacy(backups[0], 6), atMs(10 + LEASE_MS))).toBe("elected")
  })

  it.for([6, 7])("prefers 6 records of a later term to %i of an earlier one", (position) => {
    const { terms, backups, candidacy } = group({ replication: "semi-synchronous", acknowledgements: 1 })
    const [outdated, current] = backups
    terms.candidacy({ ...candidacy(outdated, position), lastTerm: 0 }, atMs(5000))
    terms.candidacy(candidacy(current, 6), atMs(5001))
    expect(terms.current).toMatchObject({ term: 2, primary: current, start: 6 })
  })

  it("needs just as many candidacies after an in-sync replica is removed, because it may hold records that others are missing", () => {
    const { terms, primary, backups, candidacy, leave } = group({
      replication: "semi-synchronous",
      replicas: 4,
      acknowledgements: 2,
    })
    const [slow, quick, gone] = backups
    // Record 6 was acknowledged by `quick` and `gone`.
    leave([primary, ...backups.filter((life) => life !== gone)])
    expect(terms.candidacy(candidacy(slow, 5), atMs(5000))).toBe("candidacy")
    expect(terms.candidacy(candidacy(quick, 6), atMs(5001))).toBe("elected")
    expect(terms.current).toMatchObject({ primary: quick, start: 6, inSync: [quick] })
  })

  it("needs one candidacy if every backup acknowledged everything, whichever replica was removed", () => {
    const { terms, primary, backups, candidacy, leave } = group({ replication: "synchronous", replicas: 4 })
    const [first, second] = backups
    leave([primary, ...backups.slice(0, 2)])
    expect(terms.candidacy(candidacy(second, 6), atMs(5000))).toBe("elected")
    const { inSync } = terms.current
    expect(new Set(inSync)).toEqual(new Set([primary, first, second]))
  })
})

it("a tracker restored from a checkpoint decides the same, even if its own lease setting differs", () => {
  const { terms, backups, candidacy } = group({ replication: "synchronous" })
  const writer = new ByteWriter()
  terms.encode(writer)
  const hasty = primaryBackupRulesOf({ replication: "synchronous", timing: { leaseMs: LEASE_MS / 4 } })
  const restored = new TermTracker(hasty, terms.roster)
  restored.restore(new ByteReader(writer.take()))
  for (const ms of [500, 900]) {
    const offer = candidacy(backups[0], 6)
    expect(restored.candidacy(offer, atMs(ms))).toBe(terms.candidacy(offer, atMs(ms)))
  }
  expect(restored.current).toEqual(terms.current)
})

it("a tracker crashes rather than start again in an earlier term", () => {
  const { terms, backups, candidacy, renewal } = group({ replication: "synchronous" })
  expect(terms.candidacy(candidacy(backups[0], 6), atMs(5000))).toBe("elected")
  expect(() => terms.startAt(renewal, atMs(5001))).toThrow(InvariantViolated)
})

describe("the log truncation point", () => {
  const [primary, backup] = ["r0", "r1"].map((name): Incarnation => ({
    replica: ReplicaId(name),
    incarnation: "first",
  }))

  /** Returns how far a log with these entries, 600 ms apart, may be truncated. */
  function below(envelopes: ReadonlyArray<LeaseRenewal | PrimaryElectionCandidacy>): number | undefined {
    const certificates = primaryBackup({
      replication: "synchronous",
      replicas: 2,
      inSyncMin: 1,
    }).certificates({
      from: 1,
      roster: initialRoster([ReplicaId("r0"), ReplicaId("r1")]),
    })
    certificates.read(
      envelopes.map((envelope, index) => {
        const writer = envelope._tag === "Candidacy" ? envelope.candidate : envelope.primary
        const payload =
          envelope._tag === "Candidacy"
            ? PRIMARY_BACKUP_ENTRIES.encode("Candidacy", envelope)
            : PRIMARY_BACKUP_ENTRIES.encode("Renewal", envelope)
        return { seq: index + 1, timeNs: atMs(index * 600), source: `replica.${writer.replica}`, payload }
      }),
    )
    return certificates.durable?.seq
  }

  function renewal(by: Incarnation | undefined, about: Partial<LeaseRenewal>): LeaseRenewal {
    if (by === undefined || primary === undefined || backup === undefined) throw new Error("there are two")
    const inSync = about.inSync ?? [primary, backup]
    const rest = { committed: 0, horizon: 0, successor: undefined, logBelow: 0, leaseMs: LEASE_MS }
    const acknowledgements = inSync.length - 1
    return { _tag: "Renewal", primary: by, term: 1, number: 1, inSync, acknowledgements, ...rest, ...about }
  }

  it("comes from the last renewal that took effect", () => {
    expect(below([renewal(primary, { logBelow: 10 }), renewal(primary, { number: 2, logBelow: 20 })])).toBe(
      20,
    )
  })

  it("ignores a renewal that arrives after a successor's election, because its in-sync set is outdated", () => {
    if (primary === undefined || backup === undefined) throw new Error("there are two")
    const candidacy: PrimaryElectionCandidacy = {
      _tag: "Candidacy",
      candidate: backup,
      term: 2,
      after: 1,
      lastTerm: 1,
      position: 0,
    }
    const late = renewal(primary, { number: 2, logBelow: 50, inSync: [primary] })
    const before = renewal(primary, { logBelow: 10 })
    // The first candidacy arrives within the lease.
    expect(below([before, candidacy, candidacy, late])).toBe(10)
    expect(below([before, candidacy, candidacy, late, renewal(backup, { term: 2, logBelow: 12 })])).toBe(12)
    // A log that starts after the election.
    expect(below([late, renewal(backup, { term: 2, logBelow: 12 })])).toBe(12)
  })
})
