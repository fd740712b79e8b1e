import { type ActorDefinition, classVersionsOf } from "@lockstep/actor"
import {
  decodeEnvelope,
  type Entry,
  schemaRejectionReason,
  OPERATOR_SOURCE,
  type ReplicaId,
  type Schema,
  CORE_ENTRIES,
  unlessMalformed,
} from "@lockstep/core"
import type { ReplicationMode } from "@lockstep/replication"
import type { SimulatedLog } from "../../cluster/log.ts"
import type { SimulatedNetwork } from "../../cluster/network.ts"
import { Random } from "../../scheduler/random.ts"
import type { SimulatedReplica } from "../../cluster/replica.ts"
import { MEMORY_BIT_FLIP_FAULT, type StateMachineScenario, type UpgradePlan } from "./scenario.ts"
import type { EventSchedule } from "../../scheduler/schedule.ts"
import { definitionsOf, type Workload } from "../../workloads/workload.ts"

/**
 * Polling interval of the simulated operator during a schema upgrade. The operator checks whether the new
 * schema is in the log, and whether enough replicas have persisted the checkpoint taken at the upgrade.
 */
const POLL_INTERVAL_MS = 200

/** Randomly adds a schema upgrade to a scenario whose workload has a second class version. */
export function maybeAddUpgrade(
  world: StateMachineScenario,
  replicas: number,
  workload: Workload | undefined,
): StateMachineScenario {
  // a separate generator, so that the rest of the scenario is the same with or without an upgrade
  const random = new Random(`upgrade ${world.seed}`)
  const { purpose, durationMs, dataShards, liars, checkpointEveryBatches, spares } = world
  // with erasure coding every shard is needed: too few are stored if a replica lies, is on probation, or was
  // not assigned a shard at the checkpoint
  const isFlipped = world.events.some(({ kind }) => kind === MEMORY_BIT_FLIP_FAULT)
  const isHopeless =
    checkpointEveryBatches === 0 || (dataShards > 0 && (liars.length > 0 || isFlipped || spares > 0))
  if (purpose !== "survive" || workload?.nextClass === undefined || isHopeless || !random.chance(0.8))
    return world
  const firstAtMs = random.integer(durationMs / 20, durationMs / 2)
  // if one replica upgrades early, all the others are needed for a quorum
  const mayBeEarly = liars.length === 0 && dataShards === 0 && !isFlipped
  const isEarly = world.faultModel === "byzantine" && mayBeEarly && random.chance(0.3)
  return {
    ...world,
    upgrade: {
      firstAtMs,
      atMs: firstAtMs + random.pick([1, random.integer(1, durationMs / 3)]),
      restartsAfterMs: Array.from({ length: replicas + spares }, () =>
        random.pick([0, random.exponential(1500)]),
      ),
      tooEarly: isEarly ? random.integer(0, replicas - 1) : undefined,
      isContested: random.chance(0.3),
    },
  }
}

interface SimulatedUpgradeOptions {
  readonly schedule: EventSchedule
  readonly network: SimulatedNetwork
  readonly log: SimulatedLog
  readonly mode: ReplicationMode
  readonly upgrading: UpgradePlan
  readonly builds: WorkloadVersions
  readonly replicas: () => ReadonlyArray<SimulatedReplica>
  /** Returns the voters according to the log. */
  readonly voters: () => ReadonlyArray<ReplicaId>
}

/** Simulates the operator who upgrades the schema, and the supervisor that restarts the replicas. */
export class SimulatedUpgrade {
  readonly #options: SimulatedUpgradeOptions
  #healed = false
  #isCheckpointDurable = false
  readonly #upgraded = new Set<number>()

  constructor(options: SimulatedUpgradeOptions) {
    this.#options = options
  }

  schedule(): void {
    const { schedule, upgrading } = this.#options
    const { tooEarly, firstAtMs, atMs } = upgrading
    schedule.after(firstAtMs, "an operator looks", () => this.#poll())
    if (tooEarly !== undefined)
      // by then its disk may hold a checkpoint, or the log has a schema that the next build must not execute
      schedule.after(firstAtMs + (atMs - firstAtMs) / 2, "a replica gets the next build", () => {
        if (this.#currentSchema.number > 0) this.#restartWithNextBuild(tooEarly)
      })
  }

  /** Completes the remaining upgrade steps without their planned delays. */
  heal(): void {
    this.#healed = true
    this.#restartAll()
  }

  /** Returns whether the replica with this index has been switched to the upgraded code. */
  isUpgraded(index: number): boolean {
    return this.#upgraded.has(index)
  }

  get #currentSchema(): Schema {
    return latestSchemaIn(this.#options.log.entries()).schema
  }

  #poll(): void {
    const { schedule, upgrading, builds } = this.#options
    const { number } = this.#currentSchema
    if (number === 0) this.#appendSchemaUpgrade({ number: 1, versions: builds.versions[0] })
    else if (number === 1 && (this.#healed || schedule.nowMs >= upgrading.atMs)) {
      this.#appendSchemaUpgrade({ number: 2, versions: builds.versions[1] })
      if (upgrading.isContested) this.#contest()
    } else if (number === 2 && this.#holdersOfUpgrade() >= this.#options.mode.holders) {
      this.#isCheckpointDurable = true
      return this.#restartAll()
    }
    schedule.after(POLL_INTERVAL_MS, "an operator looks again", () => this.#poll())
  }

  #appendSchemaUpgrade(schema: Schema, source = OPERATOR_SOURCE): void {
    const { network, log } = this.#options
    network.send(source, "log", "schema", "connection", () =>
      log.append(source, source, CORE_ENTRIES.encode("Upgrade", schema)),
    )
  }

  /**
   * Writes two schema entries that must be ignored: one reuses a schema number, and one comes from a client
   * instead of an operator.
   */
  #contest(): void {
    const further = new Map([...this.#options.builds.versions[1], ["simulation/Other", 1]])
    this.#appendSchemaUpgrade({ number: 1, versions: further })
    this.#appendSchemaUpgrade({ number: 3, versions: further }, "client.mallory")
  }

  /**
   * Returns how many voters report that they have persisted the checkpoint taken at the schema upgrade. If
   * the reports name different state digests, counts only the largest set of matching reports. Ignores
   * reports from non-voters, because a removed Byzantine replica may copy another replica's report.
   */
  #holdersOfUpgrade(): number {
    const entries = this.#options.log.entries()
    const { seq: upgradeSeq } = latestSchemaIn(entries)
    const held = new Map<string, Set<string>>()
    const voters = this.#options.voters()
    for (const { payload, source } of entries) {
      const envelope = unlessMalformed(() => decodeEnvelope(payload))
      if (envelope?._tag !== "Attestation" || envelope.seq !== upgradeSeq || !envelope.durable) continue
      if (source !== `replica.${envelope.replica}` || !voters.includes(envelope.replica)) continue
      const holders = held.get(envelope.state) ?? new Set()
      held.set(envelope.state, holders.add(source))
    }
    return Math.max(0, ...[...held.values()].map(({ size }) => size))
  }

  #restartAll(): void {
    const { schedule, upgrading, replicas } = this.#options
    if (!this.#isCheckpointDurable) return
    for (const [index] of replicas().entries()) {
      const afterMs = this.#healed ? 0 : (upgrading.restartsAfterMs[index] ?? 0)
      schedule.after(afterMs, `replica ${index} gets the next build`, () => this.#restartWithNextBuild(index))
    }
  }

  #restartWithNextBuild(index: number): void {
    if (this.#upgraded.has(index)) return
    this.#upgraded.add(index)
    const replica = this.#options.replicas()[index]
    if (replica?.protocol === undefined) return // the replica is down and gets the next build when it starts
    replica.crash()
    replica.start()
  }
}

/** The definitions of a workload's class before and after a schema upgrade. */
export class WorkloadVersions {
  readonly definitions: readonly [ReadonlyMap<string, ActorDefinition>, ReadonlyMap<string, ActorDefinition>]

  constructor(workload: Pick<Workload, "actorClass" | "nextClass" | "otherClasses">) {
    const { actorClass, nextClass = actorClass } = workload
    this.definitions = [definitionsOf(workload), definitionsOf({ ...workload, actorClass: nextClass })]
  }

  get versions(): readonly [Schema["versions"], Schema["versions"]] {
    const [first, next] = this.definitions
    return [classVersionsOf(first), classVersionsOf(next)]
  }
}

/** Returns the schema in effect after `entries`, and the position of the entry that set it. */
export function latestSchemaIn(entries: ReadonlyArray<Entry>): {
  readonly schema: Schema
  readonly seq: number
} {
  let current: Schema = { number: 0, versions: new Map() }
  let at = 0
  for (const { payload, source, seq } of entries) {
    const envelope = unlessMalformed(() => decodeEnvelope(payload))
    if (envelope?._tag !== "Upgrade") continue
    if (schemaRejectionReason(envelope.schema, { source, current }) !== undefined) continue
    current = envelope.schema
    at = seq
  }
  return { schema: current, seq: at }
}
