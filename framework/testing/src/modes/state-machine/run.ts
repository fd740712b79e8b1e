import { type ActorDefinition, usesMessaging } from "@lockstep/actor"
import { decodeVoteRequest, digest, invariant, unlessMalformed, type ReplicaId } from "@lockstep/core"
import {
  decodeCheckpointHeader,
  transferRepliesTo,
  type ReplicaOutput,
  type ReplicaStatus,
  STATE_MACHINE_ENTRIES,
} from "@lockstep/replication"
import { AgreementChecker } from "../../checkers/agreement.ts"
import type { ClientModeOverride } from "../../cluster/client.ts"
import type { SimulatedReplica } from "../../cluster/replica.ts"
import type { Fault } from "../../scenario/faults.ts"
import { canSessionLimitsEvictResults } from "../../scenario/session-limits.ts"
import type { ApplyFault, ModeSpecificRunHooks } from "../../simulator/mode.ts"
import { Random } from "../../scheduler/random.ts"
import type { SimulatedReplicaHooks } from "../../cluster/replica-environment.ts"
import {
  withRandomStateCorruption,
  withMemoryBitFlips,
  type BitFlipTrigger,
} from "../../workloads/workload.ts"
import type { World } from "../../simulator/world.ts"
import { AvailabilityChecker } from "../../world-checks/availability.ts"
import { StateMachineAvailability } from "./availability.ts"
import { copyMessageAsColludingReplica } from "./collusion.ts"
import { ByzantineMessageFalsifier } from "./liar.ts"
import { DiskLossBudget } from "./disk-loss-budget.ts"
import { FastForward } from "./fast-forward.ts"
import { createFakeBuildDescriptor, SimulatedRollout } from "./rollout.ts"
import { SimulatedRateLimits } from "./rate-limits.ts"
import { MEMORY_BIT_FLIP_FAULT, type StateMachineScenario, exceedsFaults } from "./scenario.ts"
import { SimulatedSurgeVoter } from "./surge.ts"
import { WorkloadVersions, SimulatedUpgrade } from "./upgrade.ts"
import { maybeMisconfigureClientFaultModel } from "./misconfigured-client.ts"
import { SimulatedStuckCalls } from "./stuck-calls.ts"

/** Time for the last entries of a healthy log to reach every replica. */
const LAST_ENTRIES_MS = 2000

/**
 * The part of a simulated run that is specific to state machine replication. Injects Byzantine behaviour,
 * memory bit flips and code changes, and checks that the correct replicas always agree.
 */
export class StateMachineRun implements ModeSpecificRunHooks {
  readonly world: World<StateMachineScenario>
  readonly agreement = new AgreementChecker()
  readonly availability: AvailabilityChecker
  readonly builds: WorkloadVersions
  readonly rollout: SimulatedRollout | undefined
  readonly logSkewMs = 20_000
  readonly #upgrade: SimulatedUpgrade | undefined
  readonly #rateLimits: SimulatedRateLimits | undefined
  readonly #stuck: SimulatedStuckCalls | undefined
  readonly #fastForward: FastForward | undefined
  readonly #diskLossBudget: DiskLossBudget
  readonly #random: Random
  readonly #liars: ReadonlyMap<number, ByzantineMessageFalsifier>
  readonly #memories = new Map<number, BitFlipTrigger>()

  constructor(world: World<StateMachineScenario>, random: Random) {
    this.world = world
    this.#random = random
    const { scenario, workload, schedule, network, log, mode } = world
    const { upgrade: upgrading, rollout: rolling } = scenario
    const replicas = () => world.replicas
    const builds = (this.builds = new WorkloadVersions(workload))
    this.#liars = new Map(
      scenario.liars.map((liar) => [
        liar.replica,
        new ByzantineMessageFalsifier({
          ...liar,
          random: random.fork("liar"),
          // colluding liars share a salt, so their lies match
          salt: (liar.heirOf ?? liar.replica) + 1,
          isActive: () => liar.heirOf === undefined || this.#hasSeenRemoval(liar.replica, liar.heirOf),
        }),
      ]),
    )
    this.#rateLimits = scenario.rateLimitChanges && new SimulatedRateLimits(world)
    this.#stuck = scenario.stuck && new SimulatedStuckCalls(world, scenario.stuck, this)
    this.#fastForward = scenario.spanMs === undefined ? undefined : new FastForward(this, scenario.spanMs)
    this.availability = new AvailabilityChecker(
      world,
      new StateMachineAvailability(world, (index) => !this.isLiar(index) && !this.hasFlipped(index)),
    )
    this.#diskLossBudget = new DiskLossBudget(scenario, replicas)
    const voters = (): ReadonlyArray<ReplicaId> => world.operator.stated.voters
    this.#upgrade =
      upgrading && new SimulatedUpgrade({ schedule, network, log, mode, upgrading, builds, replicas, voters })
    const surge = rolling?.surge && new SimulatedSurgeVoter(world, rolling.surge)
    this.rollout =
      rolling &&
      new SimulatedRollout({
        schedule,
        log,
        rolling,
        replicas,
        surge,
        isOver: () => world.isOver,
        exceedsFaults: exceedsFaults(scenario),
        correctVoters: () => [...world.genesis.voters.keys()].filter((index) => !this.isLiar(index)),
      })
  }

  /** A slow replica may end its process several times before it has caught up, and an operator takes time. */
  get quietMs(): number | undefined {
    return (this.rollout?.exceedsFaults ?? exceedsFaults(this.world.scenario)) ? 90_000 : undefined
  }

  generateClockRate(random: Random): number {
    return random.pick([0.5, 1, 1, 2])
  }

  hooksFor(_: ReplicaId, index: number): SimulatedReplicaHooks {
    const { world, rollout } = this
    const definitions = this.#buildsOf(index)
    const liar = this.#liars.get(index)
    const conspire = this.#collusionOf(index)
    // A build would move the log of a workload with earlier rules to today's.
    const agreesOnCode = world.scenario.dataShards > 0 && world.workload.semantics === undefined
    return {
      needsAcks: this.#stuck !== undefined,
      onStart: () => ({
        ...this.#stuck?.optionsOf(index, rollout?.buildOf(index) ?? 0),
        definitions: definitions(),
        ...((rollout !== undefined || agreesOnCode) && {
          build: createFakeBuildDescriptor(definitions(), this.#buildNumberOf(index)),
        }),
      }),
      step: (protocol, input, now) => {
        const lies = liar?.isActive() === true
        const outputs =
          this.#stuck?.step(index, input, () => protocol.step(input, now)) ?? protocol.step(input, now)
        if (input._tag === "Message" && outputs.length === 0) this.#onUnanswered(input.bytes)
        const isSilent = world.disks[index]?.probation === "open" && protocol.status.onProbation
        invariant(
          !isSilent || !outputs.some(isVoteOrAttestation),
          "a replica on probation must not send votes or checkpoint attestations",
        )
        return lies ? liar.distort(outputs) : outputs
      },
      onOutput: (output) => {
        // Until the log names a build, a header lists the classes of the replica's own build, and is not attested.
        if (output._tag === "Persist" && (rollout === undefined || namesBuild(output.changes)))
          this.#compareCheckpoint(index, output.changes)
        else if (output._tag === "Persist") rollout?.earlyCheckpoints.add(output.changes.seq)
        if (output._tag === "Install") {
          const { seq, header } = output.checkpoint
          this.#compareCheckpoint(index, { seq, state: digest(header) })
        }
        conspire?.(output)
      },
      onEntriesRead: (status) => this.#compare(index, status),
      serve: (disk, request) => {
        return liar?.distortAnswers([...transferRepliesTo(liar.forgeCheckpoints(disk), request)])
      },
    }
  }

  #buildNumberOf(index: number): number {
    return this.rollout?.buildOf(index) ?? (this.#upgrade?.isUpgraded(index) === true ? 1 : 0)
  }

  classCopyOf(client: string): ClientModeOverride | undefined {
    return maybeMisconfigureClientFaultModel(client, this.world, [...this.builds.definitions[0].values()])
  }

  callerOptions(client: number, caller: number): { readonly reads?: "eventual" } {
    return this.world.scenario.hasEventualReads === true && (client + caller) % 3 < 2
      ? { reads: "eventual" }
      : {}
  }

  callerOf(client: string): string | undefined {
    return this.#rateLimits?.callerNameOf(client) ?? (this.#stuck && "caller")
  }

  schedule(): void {
    const { liars, upgrade, rollout } = this.world.scenario
    for (const { lies, damageRate } of liars) {
      for (const lie of lies) this.world.count(`liar: ${lie}`)
      if (damageRate > 0) this.world.count("liar: wrong-state")
    }
    if (upgrade !== undefined) this.world.count("upgrade: stated")
    if (upgrade?.tooEarly !== undefined)
      this.world.count("upgrade: a replica started the new build too early")
    for (const { how } of rollout?.restarts ?? []) this.world.count(`rollout: ${how}`)
    if (rollout?.surge !== undefined) this.world.count("rollout: surge voter")
    this.availability.start()
    this.#upgrade?.schedule()
    this.rollout?.schedule()
    this.#rateLimits?.schedule()
    this.#stuck?.schedule()
    this.#fastForward?.start()
  }

  inject(fault: Fault, happen: ApplyFault): void {
    const { kind, target } = fault
    if (!this.allowsFault(kind, target))
      return this.world.schedule.note(`${kind} ${target} would be too much`)
    if (kind !== MEMORY_BIT_FLIP_FAULT) return happen(fault)
    happen(fault, () => {
      const memory = this.#memories.get(target)
      if (memory !== undefined) memory.isArmed = true
    })
  }

  allowsFault(kind: string, replica: number): boolean {
    return this.#diskLossBudget.admits(kind, replica)
  }

  /**
   * Returns false for a Byzantine replica, so that the operator never makes such a replica a voter again
   * after removing it.
   */
  mayVote(replica: number): boolean {
    return !this.isLiar(replica)
  }

  heal(): void {
    this.#upgrade?.heal()
    this.#rateLimits?.heal()
    this.#stuck?.heal()
  }

  /** Recurring timers would keep the log growing, so that no replica would be at its end. */
  finish(): void {
    const { log, schedule } = this.world
    if (!usesMessaging(this.builds.definitions[0])) return
    this.#fastForward?.finish()
    log.seal()
    schedule.run(schedule.nowMs + LAST_ENTRIES_MS)
  }

  /** The replicas that neither lie nor have corrupted memory. */
  get correctReplicas(): ReadonlyArray<SimulatedReplica> {
    return this.world.replicas.filter((_, index) => !this.isLiar(index) && !this.hasFlipped(index))
  }

  /** Whether a memory bit flip has been injected into this replica. */
  hasFlipped(index: number): boolean {
    const { scenario, schedule } = this.world
    return scenario.events.some(
      ({ kind, target, atMs }) =>
        kind === MEMORY_BIT_FLIP_FAULT && target === index && schedule.nowMs >= atMs,
    )
  }

  /** Whether the scenario makes this replica Byzantine. */
  isLiar(index: number): boolean {
    return this.#liars.has(index)
  }

  isLying(index: number): boolean {
    return this.#liars.get(index)?.isActive() === true
  }

  restartProcess(index: number, downMs: number): void {
    const replica = this.world.replicas[index]
    this.world.schedule.after(downMs, `a supervisor starts ${replica?.replica}`, () => replica?.start())
  }

  /** A replica ignores requests for a result that it has evicted, so the call waits until its deadline. */
  #onUnanswered(request: Uint8Array): void {
    const { scenario, clients } = this.world
    if (!canSessionLimitsEvictResults(scenario.sessionLimits)) return
    const id = unlessMalformed(() => decodeVoteRequest(request))?.client
    const client = clients.find((one) => one.id === id)
    if (client !== undefined) this.availability.outages.begin("the session table is full", 0, client.name)
  }

  /**
   * Returns whether the replica with index `heir` has learned that the replica with index `liar` is no longer
   * a voter.
   */
  #hasSeenRemoval(heir: number, liar: number): boolean {
    const { replicas } = this.world
    const { roster } = replicas[heir]?.protocol?.status ?? {}
    return roster !== undefined && !roster.voters.some((voter) => voter === replicas[liar]?.replica)
  }

  /**
   * Sets up collusion between two Byzantine replicas. In some scenarios, the replica `index` starts lying
   * after another Byzantine replica has been removed from the group. The returned callback receives each
   * output of the replica `index`. It makes the removed replica send a copy of every vote and checkpoint
   * announcement under its own name. Returns undefined if the replica `index` has no such partner.
   */
  #collusionOf(index: number): ((output: ReplicaOutput) => void) | undefined {
    const { scenario } = this.world
    const { heirOf } = scenario.liars.find(({ replica }) => replica === index) ?? {}
    if (heirOf === undefined) return undefined
    const random = new Random(`echo ${scenario.seed}`)
    return (output) => {
      const accomplice = this.world.replicas[heirOf]
      if (accomplice?.isUp !== true || !this.#hasSeenRemoval(index, heirOf)) return
      const echoed = copyMessageAsColludingReplica(output, accomplice.replica, random)
      if (echoed !== undefined) accomplice.emit(echoed)
    }
  }

  /**
   * Returns a function that gives the class definitions that the replica with this index currently runs. The
   * definitions change when the replica restarts with new code, during a schema upgrade or a rolling restart.
   */
  #buildsOf(index: number): () => ReadonlyMap<string, ActorDefinition> {
    const { rollout } = this
    const [first, next] = this.builds.definitions
    const build = this.#withInjectedFaults(first, index, this.#random)
    const nextBuild = this.#withInjectedFaults(
      next,
      index,
      new Random(`next build ${this.world.scenario.seed}`),
    )
    if (rollout !== undefined) return () => rollout.definitionsOf(index, build)
    return () => (this.#upgrade?.isUpgraded(index) === true ? nextBuild : build)
  }

  /**
   * Wraps the class definitions so that they corrupt actor state on this replica. A correct replica gets a
   * memory bit flip when that fault is injected. A Byzantine replica gets randomly buggy code if its
   * `damageRate` is above zero.
   */
  #withInjectedFaults(
    definitions: ReadonlyMap<string, ActorDefinition>,
    index: number,
    random: Random,
  ): ReadonlyMap<string, ActorDefinition> {
    const liar = this.world.scenario.liars.find(({ replica }) => replica === index)
    if (liar === undefined) {
      const memory = this.#memories.get(index) ?? { isArmed: false }
      this.#memories.set(index, memory)
      return withMemoryBitFlips(definitions, memory, random.fork(`memory of ${index}`))
    }
    if (liar.damageRate === 0) return definitions
    return withRandomStateCorruption(definitions, random.fork(`build of ${index}`), liar.damageRate)
  }

  /**
   * Returns whether the replica runs the upgraded code although it has not yet read the log entry that
   * upgrades the schema. Such a replica knows that its actor state is invalid, so the checkers do not compare
   * that state.
   */
  #hasUpgradedEarly(index: number): boolean {
    const number = this.world.replicas[index]?.protocol?.status.schema.number ?? 0
    return this.#upgrade?.isUpgraded(index) === true && number < 2
  }

  #compareCheckpoint(index: number, { seq, state }: { readonly seq: number; readonly state: string }): void {
    if (this.world.scenario.purpose !== "survive") return
    if (this.isLiar(index) || this.hasFlipped(index))
      return this.agreement.recordSuspectCheckpoint(index, seq, state)
    if (!this.#hasUpgradedEarly(index)) this.agreement.checkpoint(seq, state)
  }

  /**
   * Passes a replica's status to the agreement checker. Does nothing in scenarios that deliberately corrupt
   * the log, because replicas on different sides of a forked log are expected to disagree.
   */
  #compare(index: number, status: ReplicaStatus): void {
    const { purpose } = this.world.scenario
    if (purpose === "broken-log" || status.waits !== undefined || this.#hasUpgradedEarly(index)) return
    if (this.isLiar(index) || this.hasFlipped(index)) return
    this.agreement.log(status)
    // the state is invalid if the replica does not run the build that is in effect
    if (status.build?.executes !== false) this.agreement.state(status)
  }
}

function namesBuild({ header }: { readonly header: Uint8Array }): boolean {
  return decodeCheckpointHeader(header).builds !== undefined
}

/** Counts every entry but a statement that the replica is stuck, and those that only schedule checkpoints. */
function isVoteOrAttestation(output: ReplicaOutput): boolean {
  return output._tag === "Append"
    ? !["Stuck", "EarlyCheckpoint", "ChangeAllowance"].includes(
        STATE_MACHINE_ENTRIES.decode(output.bytes)._tag,
      )
    : output._tag === "Send"
}
