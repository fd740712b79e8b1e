import { depart } from "../cluster/departure.ts"
import type { SimulatedDisk } from "../cluster/disk.ts"
import { type Fault, OTHER_FAULTS } from "./faults.ts"
import type { Happen, ModeRun } from "../simulator/mode.ts"
import type { Random } from "../simulator/random.ts"
import type { SimulatedReplica } from "../cluster/replica.ts"
import type { Broken, World } from "../simulator/world.ts"

/** A directed network link. */
type Way = readonly [from: string, to: string]
/** Registers `undo` to run when the fault ends. */
type End = (undo: () => void) => void

/** Injects the scenario's faults at their scheduled times, and heals the world at the end. */
export class Nemesis {
  breakage: Broken | undefined
  readonly #world: World
  readonly #mode: ModeRun
  readonly #random: Random

  constructor(world: World, mode: ModeRun, random: Random) {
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
        this.#mode.strike(fault, this.#happen),
      )
    for (const change of scenario.changes)
      schedule.after(change.atMs, `an operator: ${change.kind}`, () => operator.change(change))
    this.#mode.schedule?.()
    const { brokenLog } = scenario
    if (brokenLog !== undefined)
      schedule.after(brokenLog.atMs, `the log: ${brokenLog.kind}`, () => this.#breakLog())
  }

  /** Restarts and reconnects everything. Entries that the log has lost stay lost. */
  heal(): void {
    const { network, log, replicas, operator } = this.#world
    network.heal()
    log.heal()
    operator.heal()
    this.#mode.heal?.()
    for (const replica of replicas) {
      replica.slowDown(0)
      replica.resume()
      replica.start()
    }
  }

  readonly #happen: Happen = (fault, how) => {
    this.#world.count(fault.kind)
    const end: End = (undo) =>
      this.#world.schedule.after(fault.durationMs, `${fault.kind} ${fault.target} ends`, undo)
    if (how === undefined) this.#begin(fault, end)
    else how(end)
  }

  #begin(fault: Fault, end: End): void {
    const { replicas, disks } = this.#world
    if (OTHER_FAULTS.some((kind) => kind === fault.kind)) return this.#strikeOther(fault, end)
    const [replica, disk] = [replicas[fault.target], disks[fault.target]]
    if (replica !== undefined && disk !== undefined) this.#strikeReplica(fault, { replica, disk }, end)
  }

  #strikeReplica(
    fault: Fault,
    { replica, disk }: { readonly replica: SimulatedReplica; readonly disk: SimulatedDisk },
    end: End,
  ): void {
    const { schedule, log } = this.#world
    const [into, outOf] = [this.#into(replica.replica), this.#outOf(replica.replica)]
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
        replica.crash()
        disk.rot()
        return end(() => replica.start())
      case "disk-rolled-back":
        disk.backUp()
        return end(() => {
          if (this.#isHealed || !this.#mode.admits(fault.kind, fault.target)) return
          replica.crash()
          disk.rollBack()
          replica.start()
        })
      case "disk-full":
        disk.isFull = true
        return end(() => (disk.isFull = false))
      case "disk-slow":
        disk.slowMs = fault.amount * 400
        return end(() => (disk.slowMs = 0))
      case "aside":
        return this.#cut([...into, ...outOf].filter(isAmongServers), end)
      case "stop":
        return depart(replica, {
          schedule,
          patienceMs: fault.amount < 0.3 ? fault.amount * 1000 : Number.POSITIVE_INFINITY,
          ended: () => end(() => replica.start()),
        })
      case "consumer-lost":
        return log.loseConsumer(replica.replica)
      default:
        throw new RangeError(`Unknown replica fault "${fault.kind}"`)
    }
  }

  #strikeOther(fault: Fault, end: End): void {
    const { log, clients, scenario, operator } = this.#world
    const client = clients[fault.target]
    const name = `c${fault.target}`
    switch (fault.kind) {
      case "log-away":
        return log.changeLeader(fault.durationMs, (fault.amount - 0.5) * this.#mode.logSkewMs)
      case "log-flaps":
        log.changeLeader(fault.durationMs / 4, (fault.amount - 0.5) * this.#mode.logSkewMs)
        return log.goAwayOnceRead(fault.durationMs * 4)
      case "log-full":
        return log.fill(fault.durationMs)
      case "log-silent":
        log.silence = fault.amount
        return end(() => (log.silence = 0))
      case "client-crash":
        return client?.crash()
      case "client-isolated":
        return this.#cut([...this.#into(name), ...this.#outOf(name)], end)
      case "reconnect":
        return client?.reconnected()
      case "garbage-entry":
        log.append("mallory", "client.mallory", Buffer.from(this.#random.bits().toString(36)))
        if (scenario.spares > 0) log.append("mallory", "client.mallory", operator.usurpation())
    }
  }

  /** Cuts these links until the fault ends. */
  #cut(ways: ReadonlyArray<Way>, end: End): void {
    const { network } = this.#world
    for (const [from, to] of ways) network.cut(from, to)
    end(() => {
      if (!this.#isHealed) for (const [from, to] of ways) network.mend(from, to)
    })
  }

  get #isHealed(): boolean {
    const { schedule, scenario } = this.#world
    return schedule.nowMs >= scenario.durationMs
  }

  #into(name: string): ReadonlyArray<Way> {
    return this.#outOf(name).map(([, other]) => [other, name])
  }

  #outOf(name: string): ReadonlyArray<Way> {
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

function isAmongServers(way: Way): boolean {
  return !way.some((name) => name.startsWith("c"))
}
