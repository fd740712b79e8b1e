import { stopGracefully } from "../cluster/graceful-stop.ts"
import type { SimulatedDisk } from "../cluster/disk.ts"
import { type Fault, LOG_AND_CLIENT_FAULTS, SICKNESS_FAULTS } from "../scenario/faults.ts"
import { REMOUNT_MS, UNMOUNTED_FAULT } from "../scenario/unmounted-disks.ts"
import { scheduleColdDamage } from "./cold-damage.ts"
import type { ApplyFault, ModeSpecificRunHooks } from "./mode.ts"
import type { Random } from "../scheduler/random.ts"
import type { SimulatedReplica } from "../cluster/replica.ts"
import type { BrokenLogSnapshot, World } from "./world.ts"

/** A directed network link. */
type Link = readonly [from: string, to: string]
type Machine = { readonly replica: SimulatedReplica; readonly disk: SimulatedDisk }
/** Registers `undo` to run when the fault ends. */
type OnFaultEnd = (undo: () => void) => void

/**
 * The fault injector. Injects the scenario's faults at their scheduled times, and repairs the simulated
 * cluster when the fault phase ends.
 */
export class Nemesis {
  breakage: BrokenLogSnapshot | undefined
  readonly #world: World
  readonly #mode: ModeSpecificRunHooks
  readonly #random: Random

  constructor(world: World, mode: ModeSpecificRunHooks, random: Random) {
    this.#world = world
    this.#mode = mode
    this.#random = random
  }

  schedule(): void {
    const { scenario, schedule, replicas } = this.#world
    const operator = this.#mode.operator ?? this.#world.operator
    for (const spare of scenario.spares > 0 ? replicas.slice(-scenario.spares) : []) {
      spare.crash()
      schedule.after(scenario.sparesFromMs, "a spare replica starts", () => spare.start())
    }
    for (const fault of scenario.events)
      schedule.after(fault.atMs, `${fault.kind} ${fault.target}`, () =>
        this.#mode.inject(fault, this.applyFault),
      )
    for (const change of scenario.changes)
      schedule.after(change.atMs, `an operator: ${change.kind}`, () => operator.change(change))
    this.#mode.schedule?.()
    scheduleColdDamage(this.#world)
    const { brokenLog } = scenario
    if (brokenLog !== undefined)
      schedule.after(brokenLog.atMs, `the log: ${brokenLog.kind}`, () => this.#breakLog())
  }

  /**
   * Ends the injected faults: repairs the network and the log, resumes paused replicas, and restarts crashed
   * replicas. Entries that the log has lost stay lost.
   */
  heal(): void {
    const { network, log, replicas, operator } = this.#world
    network.heal()
    log.heal()
    operator.heal()
    this.#mode.heal?.()
    for (const replica of replicas) {
      replica.slowDown(0)
      replica.isStarved = false
      replica.resume()
      replica.start()
    }
  }

  readonly applyFault: ApplyFault = (fault, how) => {
    this.#world.count(fault.kind)
    this.#world.injected.push({ ...fault, atMs: this.#world.schedule.nowMs })
    const end: OnFaultEnd = (undo) =>
      this.#world.schedule.after(fault.durationMs, `${fault.kind} ${fault.target} ends`, undo)
    if (how === undefined) this.#begin(fault, end)
    else how(end)
  }

  #begin(fault: Fault, end: OnFaultEnd): void {
    const { replicas, disks } = this.#world
    if (fault.kind === UNMOUNTED_FAULT) return this.#unmount(fault, end)
    if (fault.kind === "log-slow" || LOG_AND_CLIENT_FAULTS.some((kind) => kind === fault.kind))
      return this.#injectLogOrClientFault(fault, end)
    const [replica, disk] = [replicas[fault.target], disks[fault.target]]
    if (replica === undefined || disk === undefined) return
    if (SICKNESS_FAULTS.includes(fault.kind)) this.#sicken(fault, { replica, disk }, end)
    else this.#injectReplicaFault(fault, { replica, disk }, end)
  }

  #sicken({ kind, amount, durationMs }: Fault, { replica, disk }: Machine, end: OnFaultEnd): void {
    const { schedule, scenario } = this.#world
    switch (kind) {
      case "disk-slow":
        disk.slowMs = amount * 400
        return end(() => (disk.slowMs = 0))
      case "disk-hung":
        disk.hungUntilMs = Math.max(
          disk.hungUntilMs,
          Math.min(schedule.nowMs + durationMs, scenario.durationMs),
        )
        return
      case "starved":
        replica.isStarved = true
        return end(() => (replica.isStarved = false))
    }
  }

  /** Restarts all replicas, some on empty folders. Those get their disks back in a rolling restart. */
  #unmount({ amount }: Fault, end: OnFaultEnd): void {
    const { replicas, disks, schedule } = this.#world
    for (const [turn, [index, replica]] of this.#random.shuffle([...replicas.entries()]).entries()) {
      replica.crash()
      const start = (): void =>
        schedule.after(this.#random.integer(300, 900), `${replica.replica} starts`, () => replica.start())
      start()
      const disk = disks[index]
      if (turn >= amount || disk === undefined) continue
      this.#mode.onUnmount?.(index)
      disk.unmount()
      const onStopped = (): void => {
        disk.rollBack()
        start()
      }
      const remount = (): void => stopGracefully(replica, { schedule, killAfterMs: Infinity, onStopped })
      end(() => schedule.after(turn * REMOUNT_MS, `${replica.replica} gets its disk back`, remount))
    }
  }

  #injectReplicaFault(fault: Fault, { replica, disk }: Machine, end: OnFaultEnd): void {
    const { schedule, log } = this.#world
    const [into, outOf] = [this.#linksInto(replica.replica), this.#linksOutOf(replica.replica)]
    switch (fault.kind) {
      case "crash":
        replica.crash()
        return end(() => replica.start())
      case "pause":
        replica.pause()
        return end(() => replica.resume())
      case "slow":
        replica.slowDown(fault.amount * 100)
        return end(() => replica.slowDown(0))
      case "isolate":
        return this.#cut([...into, ...outOf], end)
      case "deaf":
        return this.#cut(into, end)
      case "mute":
        return this.#cut(outOf, end)
      case "disk-lost":
        replica.crash()
        disk.wipe()
        return end(() => replica.start())
      case "disk-rotten":
        if (fault.isLive === true)
          return end(
            disk.pages?.damageNextRead(() => this.#mode.allowsFault(fault.kind, fault.target)) ??
              (() => undefined),
          )
        replica.crash()
        disk.corrupt()
        return end(() => replica.start())
      case "disk-rolled-back":
        disk.backUp()
        return end(() => {
          if (this.#isHealed || !this.#mode.allowsFault(fault.kind, fault.target)) return
          replica.crash()
          disk.rollBack()
          replica.start()
        })
      case "disk-full":
        disk.isFull = true
        return end(() => (disk.isFull = false))
      case "aside":
        return this.#cut([...into, ...outOf].filter(isAmongServers), end)
      case "stop":
        return stopGracefully(replica, {
          schedule,
          killAfterMs: fault.amount < 0.3 ? fault.amount * 1000 : Number.POSITIVE_INFINITY,
          onStopped: () => end(() => replica.start()),
        })
      case "consumer-lost":
        return log.loseConsumer(replica.replica)
      default:
        throw new RangeError(`Unknown replica fault "${fault.kind}"`)
    }
  }

  #injectLogOrClientFault(fault: Fault, end: OnFaultEnd): void {
    const { log, clients, scenario, operator } = this.#world
    const client = clients[fault.target]
    const name = `c${fault.target}`
    switch (fault.kind) {
      case "log-away":
        return log.changeLeader(fault.durationMs, (fault.amount - 0.5) * this.#mode.logSkewMs)
      case "log-flaps":
        log.changeLeader(fault.durationMs / 4, (fault.amount - 0.5) * this.#mode.logSkewMs)
        return log.failAfterNextAttach(fault.durationMs * 4)
      case "log-full":
        return log.fill(fault.durationMs)
      case "log-slow":
        log.syncMs = fault.amount
        return end(() => (log.syncMs = 0))
      case "log-silent":
        log.ackLossRate = fault.amount
        return end(() => (log.ackLossRate = 0))
      case "client-crash":
        return client?.crash()
      case "client-isolated":
        return this.#cut([...this.#linksInto(name), ...this.#linksOutOf(name)], end)
      case "reconnect":
        return client?.reconnected()
      case "garbage-entry":
        log.append("mallory", "client.mallory", Buffer.from(this.#random.bits().toString(36)))
        if (scenario.spares > 0) log.append("mallory", "client.mallory", operator.forgeRosterEntry())
    }
  }

  /** Cuts these links until the fault ends. */
  #cut(links: ReadonlyArray<Link>, end: OnFaultEnd): void {
    const { network } = this.#world
    for (const [from, to] of links) network.cut(from, to)
    end(() => {
      if (!this.#isHealed) for (const [from, to] of links) network.restore(from, to)
    })
  }

  get #isHealed(): boolean {
    const { schedule, scenario } = this.#world
    return schedule.nowMs >= scenario.durationMs
  }

  #linksInto(name: string): ReadonlyArray<Link> {
    return this.#linksOutOf(name).map(([, other]) => [other, name])
  }

  #linksOutOf(name: string): ReadonlyArray<Link> {
    const { clients, replicas } = this.#world
    const all = ["log", ...clients.map((_, i) => `c${i}`), ...replicas.map(({ replica }) => replica)]
    return all.filter((other) => other !== name).map((other) => [name, other])
  }

  #breakLog(): void {
    const { scenario, log, replicas, clients } = this.#world
    const { brokenLog } = scenario
    const node = replicas[brokenLog?.target ?? 0]?.replica ?? "r0"
    this.breakage = {
      lastSeq: log.entries().length,
      applied: replicas.map(({ protocol }) => protocol?.status.applied ?? 0),
      transfers: replicas.map(({ transfers }) => transfers),
      lost: 0,
    }
    if (brokenLog?.sealed) log.seal()
    switch (brokenLog?.kind) {
      case undefined:
        return
      case "lost-tail":
        this.breakage = { ...this.breakage, lost: log.loseTail(this.#random.integer(1, 5)) }
        return
      case "lost-middle":
        return log.tamper(node, "missing")
      case "rewritten":
        return log.tamper(node, "rewritten")
      case "recreated":
        return log.recreate()
      case "fork":
        return log.fork([node, ...clients.map((_, i) => `c${i}`).filter(() => this.#random.chance(0.5))])
    }
  }
}

function isAmongServers(link: Link): boolean {
  return !link.some((name) => name.startsWith("c"))
}
