import { initialRoster, InvariantViolated, ReplicaId } from "@lockstep/core"
import { primaryBackupRulesOf, TermTracker } from "@lockstep/replication"
import { expect, it } from "vitest"
import { BackupProgressTracker } from "../../../src/modes/primary-backup/followers.ts"
import { Lease } from "../../../src/modes/primary-backup/lease.ts"
import type { ReplicaState } from "../../../src/modes/primary-backup/replica-state.ts"
import { StallHistory } from "../../../src/modes/primary-backup/stall-history.ts"
import { PaceMonitor } from "../../../src/replica/pace-monitor.ts"

it.for(["tick", "renewed"] as const)("a lease crashes rather than outlive its term in %s()", (method) => {
  const identity = { replica: ReplicaId("r0"), incarnation: "first" }
  const rules = primaryBackupRulesOf({ replication: "synchronous", replicas: 1 })
  const terms = new TermTracker(rules, initialRoster([identity.replica]))
  const candidacy = { _tag: "Candidacy", candidate: identity, after: 0, lastTerm: 0, position: 0 } as const
  const store = { history: { last: 0 }, committed: 0, lastCheckpoint: { log: 0 } }
  const emit = () => undefined
  const pace = new PaceMonitor({ replica: identity.replica, peers: () => [], emit })
  const stalls = new StallHistory(rules.leaseMs, emit)
  const parts: object = { options: identity, identity, rules, terms, store, pace, stalls, nowMs: 0, emit }
  const state = parts as ReplicaState // a renewal reads nothing else
  terms.candidacy({ ...candidacy, term: 1 }, 0n)
  const lease = new Lease(state, new BackupProgressTracker(state, 1))
  lease[method]()
  state.nowMs = 5000
  expect(terms.candidacy({ ...candidacy, term: 2 }, 5_000_000_000n)).toBe("elected")
  expect(() => lease[method]()).toThrow(InvariantViolated)
})
