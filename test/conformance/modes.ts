import type { ReplicationMode } from "@lockstep/replication"
import { lastWriteWins, leaderless, multiMaster, primaryBackup, stateMachine } from "lockstep"

/** Every mode, in each setting that behaves differently. */
export const MODES: Readonly<Record<string, ReplicationMode>> = {
  "state machine, replicas may lie": stateMachine({ faults: 1, faultModel: "byzantine" }),
  "state machine, replicas may crash": stateMachine({ faults: 1, faultModel: "crash" }),
  "primary and backups, synchronous": primaryBackup({ replication: "synchronous" }),
  "primary and backups, semi-synchronous": primaryBackup({ replication: "semi-synchronous" }),
  "primary and backups, asynchronous": primaryBackup({ replication: "asynchronous" }),
  "multi-master": multiMaster({ conflicts: lastWriteWins(), replicas: 3 }),
  "leaderless, quorums that overlap": leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() }),
}

/** The settings that the quick suite runs. */
export const QUICK: ReadonlySet<string> = new Set([
  "state machine, replicas may lie",
  "primary and backups, synchronous",
])

/** The guarantees that callers can rely on. Each has a file in `guarantees/`. */
export type Guarantee =
  | "faithful calls"
  | "exact values"
  | "exactly once"
  | "idempotency keys"
  | "atomic commands"
  | "linearizability"
  | "bounded staleness"
  | "session guarantees"
  | "availability"
  | "durability"
  | "convergence"
  | "masking of wrong answers"

/** For each guarantee: `true` if the mode gives it, otherwise the reason why not. */
export function guaranteesOf({
  traits,
  replicas,
  quorum,
  holders,
}: ReplicationMode): Readonly<Record<Guarantee, true | string>> {
  const isOutvoted = traits.decides === "votes" && quorum > 1
  const isInOrder = traits.executes !== "any"
  const needed = traits.decides === "quorum" ? holders : quorum
  return {
    "faithful calls": true,
    "exact values": true,
    "exactly once": true,
    "idempotency keys": isInOrder || "two replicas may both see a key as new",
    "atomic commands": isInOrder || "two replicas may execute on the same state",
    linearizability: traits.reads.includes("linearizable") || "a query may miss an acknowledged write",
    "bounded staleness": traits.reads.includes("bounded") || "the mode has no bounded-staleness reads",
    "session guarantees": true,
    availability: needed < replicas || "all replicas are needed",
    durability: true,
    convergence: true,
    "masking of wrong answers": isOutvoted || "one replica's reply decides a call",
  }
}

/** One setting of each of the four modes, for rules that hold in all of them. */
export const FOUR_MODES: ReadonlyArray<readonly [name: string, mode: ReplicationMode]> = [
  ["stateMachine", stateMachine({ faults: 1, faultModel: "byzantine" })],
  ["primaryBackup", primaryBackup({ replication: "synchronous" })],
  ["multiMaster", multiMaster({ conflicts: lastWriteWins() })],
  ["leaderless", leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() })],
]
