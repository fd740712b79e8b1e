import type { Done, Job } from "./worker.ts"

/** For each excuse, the greatest percentage of a suite's worlds in which it may apply. */
type Ceilings = Readonly<Record<string, number>>

const WITH_LOG: Ceilings = {
  "error: the log is unavailable": 45,
  "error: the client is cut off": 25,
  "error: the roster changes": 4,
  "error: lost messages": 4,
  "error: the session table is full": 8,
  "error: a slow writer of checkpoints": 1,
  "few calls complete during the faults": 4,
  "unchecked: progress, with more clients than sessions": 7,
}

const STATE_MACHINE: Ceilings = {
  ...WITH_LOG,
  "error: the log is unavailable": 28,
  "error: the client is cut off": 16,
  "error: too few healthy replicas": 2,
  "error: the build changes": 1,
  "an operator may have to step in": 1,
}

/** The worlds that are derived from those of the state machine are all survivable, and their suites are small. */
const SURVIVABLE: Ceilings = {
  ...STATE_MACHINE,
  "error: the log is unavailable": 55,
  "error: the client is cut off": 35,
  "error: too few healthy replicas": 8,
  "error: lost messages": 8,
  "error: the session table is full": 18,
  "few calls complete during the faults": 8,
  "unchecked: progress, with more clients than sessions": 18,
}

const PRIMARY_BACKUP: Ceilings = {
  ...WITH_LOG,
  "error: too few healthy replicas": 26,
  "error: failover": 13,
  "error: slow command": 3,
  "error: slow or partially connected replica": 1,
  "error: sent to a former primary": 1,
  "error: a failover lost the session": 1,
  "an asynchronous failover loses the latest writes": 6,
  "damaged disk": 1,
  "unchecked: the order of writes, after an old copy of an asynchronous disk": 9,
  "unchecked: linearizability, after an unclean election": 1,
}

/** Three of the first 15 worlds lose a tenth of all messages, and have deadlines of two seconds. */
const FEW_LOSSY_WORLDS: Ceilings = { "error: lost messages": 20 }
const MOVES: Ceilings = { "no zone can replace a dead one": 10 }
const SPLITS: Ceilings = { "unchecked: idempotency keys, after a day": 30 }
const ODD_DATA: Ceilings = { "unchecked: linearizability, with idempotency keys": 100 }

const BY_MODE: Readonly<Record<string, Ceilings>> = {
  "state-machine": STATE_MACHINE,
  "primary-backup": PRIMARY_BACKUP,
  "multi-master": {
    "error: the replica serving the call failed": 58,
    "error: the replica lacks writes that the client has seen": 19,
    "error: no replica is reachable": 10,
    "error: compaction erased the result": 3,
    // A tenth of the worlds have room for only two sessions.
    "error: the session table is full": 9,
    "unchecked: progress, with more clients than sessions": 9,
    "outcome unknown because the replica was retired": 11,
    "wrong clocks": 16,
    "write lost with the only replica that stored it": 9,
    "client stops waiting for lost writes": 9,
    "accepted data loss": 4,
    "write made without seeing pruned records": 1,
    "damaged disk": 1,
  },
  leaderless: {
    "error: too few owners": 55,
    "error: failover": 13,
    "error: slow or partially connected replica": 4,
    "error: slow command": 3,
    "error: lost messages": 2,
    "error: full buffer": 1,
    "error: outcome stays unknown": 1,
    "acknowledged write lost after losing a write quorum of disks": 7,
    "stale read after losing a write quorum of disks": 4,
    "counter not removed after losing a write quorum of disks": 1,
  },
  "linked-groups": { "unchecked: delivery, after a restore": 18 },
  "new-builds": { ...SURVIVABLE, "error: the build changes": 10, "an operator may have to step in": 92 },
  "slow-cutover": SURVIVABLE,
  service: { ...SURVIVABLE, "error: the log is slow": 8 },
  values: { ...SURVIVABLE, ...ODD_DATA },
  moves: { ...SURVIVABLE, ...MOVES, "a checkpoint needs the shard of a liar": 14 },
  "primary-backup-moves": {
    ...PRIMARY_BACKUP,
    ...MOVES,
    "error: the log is unavailable": 65,
    "error: the roster changes": 15,
    "an asynchronous failover loses the latest writes": 12,
    "few calls complete during the faults": 14,
    "unchecked: the order of writes, after an old copy of an asynchronous disk": 15,
    "unchecked: linearizability, after an unclean election": 12,
  },
  splits: SPLITS,
  "primary-backup-splits": {
    ...SPLITS,
    "an asynchronous failover loses the latest writes": 4,
    "a message that three primaries have not finished is a dead letter": 4,
  },
}

/** These worlds cut off every client, and then stop every replica. */
const UNMOUNTED: Ceilings = {
  "error: the client is cut off": 100,
  "error: no replica is reachable": 100,
  "error: too few owners": 100,
  "error: the replica serving the call failed": 75,
  "error: too few healthy replicas": 65,
  "error: failover": 20,
  "error: slow command": 20,
  "error: outcome stays unknown": 15,
  "error: the session table is full": 15,
  "unchecked: progress, with more clients than sessions": 15,
}

/** None of these worlds is reduced to one faulty machine, so more of them have outages. */
const RATE_LIMITED: Ceilings = {
  "error: rate limit": 70,
  "error: the log is unavailable": 38,
  "error: the client is cut off": 22,
}

const STUCK_CALLS: Ceilings = {
  ...SURVIVABLE,
  "error: a stuck call": 60,
  "error: too few healthy replicas": 40,
  "an operator may have to step in": 100,
}

const STUCK_CALLS_BY_MODE: Readonly<Record<string, Ceilings>> = {
  "new-builds": { "error: the build changes": 10, "few calls complete during the faults": 15 },
  splits: { "a message that the log skips is a dead letter": 80 },
}

/** Only worlds with tables damage the disk of a running replica, which then always halts. */
const DAMAGED_PAGES: Ceilings = { "damaged disk": 25 }

/** Returns the excuses that have applied in too many of a job's worlds. One without a ceiling must not apply. */
export function excessiveExcuses({ totals }: Done, { limits, count }: Job): ReadonlyArray<string> {
  const ceilings: Ceilings = {
    ...BY_MODE[limits.mode ?? "state-machine"],
    ...(limits.unmounted === true && UNMOUNTED),
    ...(limits.stuckCalls === true && STUCK_CALLS),
    ...(limits.stuckCalls === true && STUCK_CALLS_BY_MODE[limits.mode ?? ""]),
    ...(limits.rateLimited === true && RATE_LIMITED),
    ...(limits.tables === true && limits.mode === "primary-backup" && DAMAGED_PAGES),
    ...(limits.tables === true && limits.mode === "new-builds" && FEW_LOSSY_WORLDS),
    ...(limits.workload?.startsWith("odd-data") === true && ODD_DATA),
  }
  return Object.entries(totals.excusedRuns)
    .filter(([excuse, runs]) => runs > Math.ceil((count * (ceilings[excuse] ?? 0)) / 100))
    .map(([excuse, runs]) => `${excuse}: in ${runs} of ${count} worlds`)
}
