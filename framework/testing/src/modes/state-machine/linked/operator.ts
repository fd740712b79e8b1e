import { OPERATOR_SOURCE } from "@lockstep/core"
import {
  DEFAULT_MESSAGING_LIMITS,
  encodeMessagingEntry,
  type Link,
  type MessageBatch,
  type OutboxChange,
  type RunAction,
} from "@lockstep/replication"
import { tokenOf } from "../../../workloads/payments.ts"
import { definitionsOf } from "../../../workloads/workload.ts"
import { type ChannelEnd, channelNameOf, channelsAmong, type ChannelState } from "./channel-end.ts"
import type { Surroundings } from "./partition.ts"
import type { Incident, LinkedScenario } from "./scenario.ts"

/** Longer than any delay of the network in a world with a restore. */
const RESTORE_MS = 600

/** A careless reset stays in place for longer than the senders' longest backoff. */
const CARELESS_MS = 5000

/** Simulates the operator of linked groups, who links them, sets limits, pauses, restores and resets. */
export class ChannelOperator {
  /** The tokens of the dead letters that the operator has tried to drop. */
  readonly dropped = new Set<string>()
  readonly #scenario: LinkedScenario
  readonly #surroundings: Surroundings
  readonly #ends: ReadonlyArray<ChannelEnd>
  /** The log positions of the changes that each partition has received. */
  readonly #changes = new Map<ChannelEnd, ReadonlyArray<number>>()
  /** The time of each channel's careless reset. */
  readonly #carelessAtMs = new Map<string, number>()

  constructor(scenario: LinkedScenario, surroundings: Surroundings) {
    this.#scenario = scenario
    this.#surroundings = surroundings
    this.#ends = surroundings.channels.ends
  }

  /** Links the groups, and schedules the scenario's incidents. */
  start(): void {
    const { limits, incidents, durationMs } = this.#scenario
    for (const end of this.#ends) {
      const other = this.#ends.filter(
        ({ address }) => address.group !== end.address.group && address.partition === 0,
      )
      this.#change(end, { _tag: "Link", links: other.map(linkTo) })
      this.#change(end, { _tag: "Limits", limits })
    }
    for (const incident of incidents) {
      const end = this.#ends[incident.target]
      if (end === undefined || incident.atMs >= durationMs) continue
      end.world.count(`channels: ${incident.kind}`)
      if (incident.kind === "restore") this.#scheduleRestore(end, incident)
      else end.world.schedule.after(incident.atMs, incident.kind, () => this.#carryOut(end, incident))
    }
  }

  actOnRuns(end: ChannelEnd, action: RunAction, tokens: ReadonlyArray<string>): void {
    if (tokens.length === 0) return
    end.world.count(`runs: ${action}`)
    this.#change(end, { _tag: "Runs", action, tokens })
  }

  resumeAll(): void {
    for (const end of this.#ends) this.#change(end, { _tag: "Pause", isPaused: false })
  }

  /** Lifts the limits of the backlogs, for which full partitions wait. The other limits stay small. */
  liftBacklogLimits(): void {
    const { classBacklogBytes, partitionBacklogBytes } = DEFAULT_MESSAGING_LIMITS
    const limits = { ...this.#scenario.limits, classBacklogBytes, partitionBacklogBytes }
    for (const end of this.#ends) this.#change(end, { _tag: "Limits", limits })
  }

  /** Resets each channel whose cursor the sender cannot continue. Describes those that may be left. */
  resetBrokenChannels(): ReadonlyArray<string> {
    if (this.#ends.some((end) => end.view()?.applied !== end.world.log.entries().length))
      return ["a partition has not read all of its log"]
    const broken = channelsAmong(this.#ends).filter(isBroken)
    for (const channel of broken) this.#reset(channel)
    return broken.map(
      ({ sender, receiver, cursor, trimmed, last }) =>
        `${channelNameOf(sender.address, receiver.address)} is broken: cursor ${cursor.number}, trimmed ${trimmed.number}, last ${last.number}`,
    )
  }

  #carryOut(end: ChannelEnd, incident: Exclude<Incident, { readonly kind: "restore" }>): void {
    switch (incident.kind) {
      case "limits":
        return this.#change(end, { _tag: "Limits", limits: incident.limits })
      case "pause":
        this.#change(end, { _tag: "Pause", isPaused: true })
        return end.world.schedule.after(incident.durationMs, "resume", () => {
          if (end.world.healedAtMs === 0) this.#change(end, { _tag: "Pause", isPaused: false })
        })
      case "unreachable":
        return this.#surroundings.channels.cutOff(end, incident.durationMs)
      case "retry":
      case "drop": {
        const view = end.view()
        // another build may give an uncommitted letter's number to another message
        if (view === undefined || view.position > (view.committed ?? 0)) return
        const letters = [...view.outbox.deadLetters()].slice(0, 3)
        if (incident.kind === "drop") for (const letter of letters) this.dropped.add(tokenOf(letter))
        const _tag = incident.kind === "drop" ? "Drop" : "Retry"
        return this.#change(end, { _tag, letters: letters.map(({ delivery }) => delivery.number) })
      }
    }
  }

  /** Appends a change. Every other one is appended twice, as after a lost acknowledgement. */
  #change(end: ChannelEnd, change: OutboxChange): void {
    const { log } = end.world
    const [earlier, seq] = [this.#changes.get(end) ?? [], log.entries().length + 1]
    const revision = earlier.length + 1
    const bytes = encodeMessagingEntry({ _tag: "Change", revision, id: String(seq), change })
    for (let left = 1 + (revision % 2); left > 0; left--) log.append(OPERATOR_SOURCE, OPERATOR_SOURCE, bytes)
    if (log.entries().length >= seq) this.#changes.set(end, [...earlier, seq])
  }

  #scheduleRestore(end: ChannelEnd, { backupAtMs, atMs }: Incident & { readonly kind: "restore" }): void {
    const { schedule, log, replicas, disks, clients } = end.world
    let backupSeq = 0
    schedule.after(backupAtMs, "backup", () => (backupSeq = log.entries().length))
    schedule.after(atMs, "the partition fails", () => {
      for (const replica of replicas) replica.crash()
      log.changeLeader(RESTORE_MS, 0)
    })
    schedule.after(atMs + RESTORE_MS, "restore", () => {
      this.#surroundings.monitor.closeHistory(end, this.#ends)
      if (log.entries().length > backupSeq) log.loseTail(log.entries().length - backupSeq)
      this.#changes.set(end, this.#changes.get(end)?.filter((seq) => seq <= backupSeq) ?? [])
      for (const disk of disks) disk.wipe()
      for (const client of clients) client.crash()
      for (const replica of replicas) replica.start()
    })
  }

  #reset(channel: ChannelState): void {
    const { sender, receiver, trimmed, cursor } = channel
    const { nowMs } = receiver.world.schedule
    const name = channelNameOf(sender.address, receiver.address)
    const kept = keptBatchesOf(channel)
    const isCareless = this.#scenario.incidents.some(
      (incident) => incident.kind === "restore" && incident.isCareless,
    )
    const carelessAtMs = this.#carelessAtMs.get(name)
    if (carelessAtMs !== undefined && nowMs < carelessAtMs + CARELESS_MS) return
    const isFirst = isCareless && carelessAtMs === undefined
    if (isFirst) this.#carelessAtMs.set(name, nowMs)
    const { number, hash, timeUs } =
      (isFirst ? undefined : kept.findLast((batch) => batch.timeUs <= cursor.timeUs)) ?? trimmed
    const to = { number, hash, timeUs }
    receiver.world.count("channels: reset")
    this.#surroundings.monitor.noteReset(to, kept)
    this.#change(receiver, { _tag: "Reset", from: sender.address, expected: cursor, to })
  }
}

function linkTo({ world: { scenario, mode, workload } }: ChannelEnd): Link {
  const { group, partitions } = scenario.place
  return { group, partitions, quorum: mode.quorum, classes: [...definitionsOf(workload).keys()] }
}

function isBroken(channel: ChannelState): boolean {
  const { cursor, trimmed } = channel
  const own = cursor.number === trimmed.number ? trimmed : channel.batch(cursor.number)
  const isChained = own !== undefined && (own.hash === cursor.hash || cursor.number === 0)
  return !isChained || (channel.batch(cursor.number + 1)?.timeUs ?? Number.POSITIVE_INFINITY) <= cursor.timeUs
}

function keptBatchesOf(channel: ChannelState): ReadonlyArray<MessageBatch> {
  const { trimmed, last } = channel
  return Array.from(
    { length: last.number - trimmed.number },
    (_, i) => channel.batch(trimmed.number + 1 + i) ?? [],
  ).flat()
}
