import type { Roster } from "@lockstep/core"
import type { MoveProgress } from "@lockstep/replication"
import type { CheckReport } from "../checkers/check-report.ts"
import type { MembershipChange } from "../cluster/operator.ts"
import type { Fault } from "../scenario/faults.ts"
import { Random } from "../scheduler/random.ts"
import type { World } from "../simulator/world.ts"
import { Findings } from "../world-checks/findings.ts"
import { SimulatedHost } from "./host.ts"
import { SimulatedManifest } from "./manifest.ts"
import { SimulatedMover } from "./mover.ts"
import type { PlacedScenario } from "./scenario.ts"

/** Virtual time for each phase after the faults. */
const PHASE_MS_MAX = 90_000

/** The part of a pool that depends on the replication mode. */
export interface PoolHooks {
  /** Returns a replica's answer to the operator, which may be a lie. */
  answerOf(host: SimulatedHost): MoveProgress | undefined
  /** Returns why the partition still needs the files that a replica has deleted, or may now delete. */
  whyNeeded(host: SimulatedHost): string | undefined
  /** Returns the documented limit that keeps the move from ending, if there is one. */
  limitReached?(): string | undefined
}

/** The machines of a placed group, and the operator who moves a partition between them. */
export class SimulatedPool {
  readonly hosts: ReadonlyArray<SimulatedHost>
  readonly #world: World<PlacedScenario>
  readonly #hooks: PoolHooks
  readonly #manifest: SimulatedManifest
  readonly #mover: SimulatedMover<SimulatedHost>
  readonly #random: Random
  readonly #findings = new Findings()

  constructor(world: World<PlacedScenario>, hooks: PoolHooks) {
    this.#world = world
    this.#hooks = hooks
    this.#random = new Random(`pool ${world.scenario.seed}`)
    this.hosts = world.replicas.map((_, index) => new SimulatedHost(world, index))
    this.#manifest = new SimulatedManifest(world.scenario, this.hosts)
    this.#mover = new SimulatedMover(world, this.hosts, {
      answerOf: (host) => hooks.answerOf(host),
      onDropped: (host) => this.#checkIsSpare(host),
    })
    this.#mover.apply(this.#manifest.pool)
    for (const host of this.hosts) this.#watchRoster(host)
  }

  /** The voters and standbys of the roster in the log. */
  get listed(): ReadonlyArray<SimulatedHost> {
    return this.hosts.filter(({ isListed }) => isListed)
  }

  /** The roster that a client reads, which may be stale. */
  get copy(): Roster {
    return this.#world.operator.readCopy().roster
  }

  change(change: MembershipChange): void {
    this.#manifest.edit(change)
    this.#mover.apply(this.#manifest.pool, change.copiedAfterMs)
  }

  /** Returns the machines that a fault hits: one that the roster lists now, or its whole zone. */
  victimsOf({ kind, target }: Fault): ReadonlyArray<SimulatedHost> {
    const { listed } = this
    const victim = listed[target % listed.length]
    return this.hosts.filter((host) =>
      kind.startsWith("zone-") ? host.zone === victim?.zone : host === victim,
    )
  }

  /** Injects one of the `POOL_FAULTS`. The operator replaces dead machines after the fault's duration. */
  strike(fault: Fault): void {
    const { kind, durationMs } = fault
    const isFinal = kind.endsWith("-dead")
    for (const host of this.victimsOf(fault)) {
      host.fail(isFinal ? Number.POSITIVE_INFINITY : durationMs)
      if (kind !== "zone-down") host.erase()
    }
    if (isFinal)
      this.#world.schedule.after(durationMs, "a replacement", () => this.#mover.apply(this.#manifest.pool))
  }

  /** Lets the moves end without any calls. Every caller then calls again, with the roster that it last knew. */
  complete(): void {
    const { schedule, callers, scenario, genesis, operator } = this.#world
    const endsMs = scenario.events.map(({ atMs, durationMs }) => atMs + durationMs)
    schedule.run(Math.max(schedule.nowMs, ...endsMs) + 1000)
    this.#until("every move ends, and only the voters keep files", () => this.#unfinishedWork())
    for (const caller of callers) caller.finishAfter(1)
    this.#until("every caller is served after the last move", () =>
      callers.flatMap(({ isDone, name }) => (isDone ? [] : `${name} has no result`)),
    )
    if (this.#limitReached !== undefined) this.#findings.excuse(this.#limitReached)
    this.#mover.stop()
    if (!genesis.voters.some((voter) => operator.stated.voters.includes(voter)))
      this.#world.count("move: all voters are replaced")
  }

  /** Adds the pool's findings to those of the mode. */
  check(report: CheckReport): CheckReport {
    const { failures, excused } = this.#findings
    return {
      ...report,
      failures: [...failures, ...report.failures],
      excused: { ...excused, ...report.excused },
    }
  }

  #watchRoster(host: SimulatedHost): void {
    const { schedule, scenario } = this.#world
    schedule.after(2 * this.#random.real() * scenario.pool.rereadMs, `${host.name} rereads`, () => {
      this.#watchRoster(host)
      if (!host.reread()) return
      this.#world.count("move: a replica deletes its files")
      this.#checkIsSpare(host)
    })
  }

  #checkIsSpare(host: SimulatedHost): void {
    const why = this.#hooks.whyNeeded(host)
    if (why !== undefined)
      this.#findings.report("a replica deletes only files that the partition can spare", [
        `${host.name}: ${why}`,
      ])
  }

  get #limitReached(): string | undefined {
    if (this.#mover.waits === undefined) return undefined
    return this.#mover.needsDeadHost ? "no zone can replace a dead one" : this.#hooks.limitReached?.()
  }

  #unfinishedWork(): ReadonlyArray<string> {
    const { waits } = this.#mover
    if (waits !== undefined && this.#limitReached === undefined) return [waits]
    return this.hosts
      .filter((host) => !host.isDead && host.hasFiles !== host.isListed)
      .map(({ name, hasFiles }) => `${name} has ${hasFiles ? "files" : "no files"}`)
  }

  #until(rule: string, findObstacles: () => ReadonlyArray<string>): void {
    const { schedule } = this.#world
    const untilMs = schedule.nowMs + PHASE_MS_MAX
    while (findObstacles().length > 0 && schedule.nowMs < untilMs) schedule.run(schedule.nowMs + 250)
    this.#findings.report(rule, findObstacles())
  }
}
