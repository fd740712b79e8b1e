import { type ReplicaOutput, PRIMARY_BACKUP_ENTRIES } from "@lockstep/replication"
import { Random } from "../../scheduler/random.ts"
import {
  PRIMARY_BACKUP_REPLICA_FAULTS,
  type PrimaryBackupScenario,
  type PrimaryBackupFault,
  type FailoverStep,
} from "./scenario.ts"

/**
 * Randomly adds faults that hit the most fragile moments of a failover, because randomly timed faults hit
 * these moments too rarely. A typical sequence has three faults. First, a backup is cut off, so that it
 * misses the latest writes. Next, the primary fails. Finally, the replica that is taking over fails too.
 */
export function addFailoverFaults(world: PrimaryBackupScenario, replicas: number): PrimaryBackupScenario {
  // a separate generator, so that the rest of the scenario is the same with or without these faults
  const random = new Random(`ambush ${world.seed}`)
  const { durationMs, setting } = world
  if (world.purpose === "broken-log" || !random.chance(0.3)) return world
  const { leaseMs, backupTimeoutMs } = setting.timing
  const events = Array.from({ length: random.integer(1, 4) }, () => {
    const atMs = random.real() * durationMs
    const [target, amount] = [random.integer(0, replicas - 1), random.real()]
    const faults: Array<PrimaryBackupFault> = []
    if (random.chance(0.7))
      faults.push({
        kind: random.pick(["isolate", "deaf", "mute", "disk-slow"]),
        atMs: Math.max(0, atMs - random.real() * backupTimeoutMs),
        // half of these faults last until another replica is the primary
        durationMs: random.pick([0, leaseMs * 1.5]) + random.exponential(leaseMs),
        target,
        amount,
      })
    if (random.chance(0.8))
      faults.push({
        kind: random.pick(["crash", "crash", "isolate", "pause", "stop"]),
        atMs,
        durationMs: leaseMs * 1.2 + random.exponential(leaseMs * 2),
        target,
        ofPrimary: true,
        amount,
      })
    for (let struck = 0; struck < 2; struck++)
      if (struck === 0 || random.chance(0.3))
        faults.push({
          kind: random.chance(0.5) ? "disk-lost" : random.pick(PRIMARY_BACKUP_REPLICA_FAULTS),
          atMs: atMs + 1,
          durationMs: random.exponential(random.pick([300, 3000])),
          target,
          amount: random.real(),
          ambush: {
            upon: random.pick(["candidacy", "candidacy", "term", "renewal"]),
            laterMs: random.exponential(random.pick([1, 10, 100])),
          },
        })
    return faults
  }).flat()
  return { ...world, events: [...world.events, ...events].toSorted((a, b) => a.atMs - b.atMs) }
}

/** Returns the failover step that a replica's output represents, if any. */
export function failoverStepOf(output: ReplicaOutput): FailoverStep | undefined {
  if (output._tag === "Report" && output.event.event === "term")
    return output.event.isPrimary ? "term" : undefined
  if (output._tag !== "Append") return undefined
  const { _tag } = PRIMARY_BACKUP_ENTRIES.decode(output.bytes)
  if (_tag === "Candidacy") return "candidacy"
  return _tag === "Renewal" ? "renewal" : undefined
}
