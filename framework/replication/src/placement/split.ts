import { type GroupName, Partition, type Roster } from "@lockstep/core"
import { formatAddress, type PartitionAddress } from "../outbox/address.ts"
import type { ReplicaStatus } from "../protocol/status.ts"
import { encodeSplitCommand, type SplitAttempt, type SplitCommand } from "../split/entry.ts"
import { childrenOf, lastAttemptOf, type SplitState } from "../split/state.ts"

/** A partition's state of splits. Its correct replicas report the same, once they have read the same entries. */
export interface SplitFacts extends Pick<SplitState, "attempts" | "decision"> {
  readonly partitions: number
  readonly hold?: SplitAttempt | undefined
  readonly isDrained: boolean
  /** Set while the partition keeps its children's rows. */
  readonly prunedSteps?: number | undefined
  /** The first roster of its children, as far as it is known yet. */
  readonly roster: Roster
  readonly linked: ReadonlyArray<GroupName>
}

/** A replica's report to the operator on one of its partitions. A faulty replica can say anything. */
export interface SplitProgress {
  readonly applied: number
  /** Undefined unless the replica could answer a call from this state. */
  readonly facts?: SplitFacts | undefined
  /** The number of partitions for which the replica has prepared the division. */
  readonly preparedFor?: number | undefined
  /** Whether enough voters have stored a checkpoint to survive the tolerated faults. */
  readonly isDurable?: boolean
}

/** The operator's view of one partition. */
export interface SplitPartitionView {
  /** The roster in the stream's metadata. */
  readonly roster: Roster
  /** The number of voters that must report the same facts. */
  readonly quorum: number
  /**
   * Whether a state machine's single vote decides. One voter could then divide alone, and its disk would hold the only
   * checkpoints of the children. If the others run a later build by then, nobody can compute those again.
   */
  readonly hasSoleVote?: boolean
  /** The latest answers, by replica. */
  readonly progress: ReadonlyMap<string, SplitProgress>
}

/** The operator's view of the groups. Any part of it may be out of date. */
export interface SplitWorld {
  /** The number of partitions in the metadata of the group that splits. */
  readonly published: number
  /** Returns undefined if the partition has no log, or the operator has yet to read it. */
  partitionAt(address: PartitionAddress): SplitPartitionView | undefined
  /** Whether a linked group is known to have been deleted. */
  isGone(group: GroupName): boolean
}

export type SplitAction =
  | { readonly _tag: "Append"; readonly to: PartitionAddress; readonly bytes: Uint8Array }
  /** Append a request for a checkpoint, if the mode has such requests. */
  | { readonly _tag: "Checkpoint"; readonly partition: Partition }
  /** Create a child's log unless it exists, and copy the roster to its metadata unless that has a later one. */
  | {
      readonly _tag: "EnsureLog"
      readonly child: Partition
      readonly parent: Partition
      readonly roster: Roster
    }
  /** Raise the number of partitions in the group's metadata. */
  | { readonly _tag: "Publish"; readonly partitions: number }

export type SplitStage = "reading" | "preparing" | "holding" | "dividing" | "starting" | "pruning"

export type SplitStep =
  | {
      readonly _tag: "Wait"
      readonly stage: SplitStage
      readonly why: string
      readonly actions: ReadonlyArray<SplitAction>
    }
  /** No attempt is unsettled. The group has this many partitions. If that is too few, `why` has the reason. */
  | { readonly _tag: "Done"; readonly partitions: number; readonly why?: string | undefined }

interface SplitOperatorOptions {
  readonly group: GroupName
  /** The wanted number of partitions. Without a multiple of the present one, the operator only settles the last attempt. */
  readonly partitions: number
  /** The setting in the group's metadata. */
  readonly tags: boolean
  /** An attempt is cancelled if it has held the messages for this long. */
  readonly holdMsMax: number
  /** The wait for the slowest voters, once a quorum has prepared a division or stored a child. */
  readonly graceMs: number
}

/** An action is repeated after this time, because its entry may be lost. */
const REPEAT_MS = 1000

/**
 * Decides an operator's steps in a split. It acts only on facts that a quorum reports, and keeps only timers, so an
 * operator may stop at any point, and several may overlap. The shell asks the voters again and again, and tells them
 * the wanted count, which they then prepare.
 *
 * 1. The children get their logs, and the voters prepare the division.
 * 2. `Hold` goes to partition 0, and then to the other partitions of the group and of its linked groups.
 * 3. Once all have drained, `Split` goes to partition 0. If they do not, `Release` does. The first to take effect there
 *    decides the attempt.
 * 4. The decision goes to all other partitions.
 * 5. Once the children serve, the metadata gets the new count. Once they are durable, the parents prune.
 */
export class SplitOperator {
  readonly #options: SplitOperatorOptions
  /** The time of each action's last execution, and of the start of each wait. */
  readonly #timesMs = new Map<string, number>()
  #nowMs = 0
  /** The attempt that this operator has begun, and the reason to give if it ends without a split. */
  #own: { readonly number: number; why: string } | undefined

  constructor(options: SplitOperatorOptions) {
    this.#options = options
  }

  step(world: SplitWorld, nowMs: number): SplitStep {
    this.#nowMs = nowMs
    const step = this.#next(new Survey(world, this.#options.group))
    if (step._tag === "Done") return step
    return { ...step, actions: step.actions.filter((action) => this.#isDue(action)) }
  }

  #next(survey: Survey): SplitStep {
    const { group, partitions: wanted } = this.#options
    const first = survey.factsAt({ group, partition: FIRST })
    if (first === undefined) return wait("reading", silenceOf({ group, partition: FIRST }))
    if (first.hold?.group === group) return this.#decide(first.hold, survey)
    const unsettled = first.decision && this.#settle(first.decision, survey)
    if (unsettled !== undefined) return unsettled
    const { partitions } = first
    if (wanted <= partitions || wanted % partitions !== 0)
      return this.#adoptForgotten(first, survey) ?? { _tag: "Done", partitions }
    if (this.#own !== undefined && lastAttemptOf(first, group) >= this.#own.number)
      return { _tag: "Done", partitions, why: this.#own.why }
    return this.#begin({ from: partitions, to: wanted }, survey)
  }

  /**
   * A linked group may be held for an attempt that this group has forgotten in a restore. Partition 0 takes that attempt
   * again, so that it can cancel it. If the view is merely old, partition 0 knows the number and ignores the hold.
   */
  #adoptForgotten(first: SplitFacts, survey: Survey): SplitStep | undefined {
    const [{ group }, { partitions: from, linked }] = [this.#options, first]
    for (const { address, facts } of this.#own === undefined ? survey.membersOf({ from: 0, linked }) : []) {
      if (facts === undefined) return wait("reading", silenceOf(address))
      if (facts.hold?.group !== group || facts.hold.number <= lastAttemptOf(first, group)) continue
      const attempt = { ...facts.hold, from, to: 2 * from }
      const hold = append({ group, partition: FIRST }, { _tag: "Hold", attempt })
      return wait("holding", "partition 0 has not taken the hold", [hold])
    }
    return undefined
  }

  #begin(counts: Pick<SplitAttempt, "from" | "to">, survey: Survey): SplitStep {
    const { group, tags } = this.#options
    const unready = this.#prepare(counts, survey)
    if (unready !== undefined) return unready
    const linked = [...new Set(survey.parentsOf(counts).flatMap(({ facts }) => facts?.linked ?? []))]
    const members = survey.membersOf({ ...counts, linked })
    const [obstacle] = members.flatMap((member) => whyBusy(member, group) ?? [])
    if (obstacle !== undefined) return wait("preparing", obstacle)
    // A linked group remembers the attempts of a group that has been restored since.
    const last = Math.max(...members.map(({ facts }) => (facts ? lastAttemptOf(facts, group) : 0)))
    const attempt = { group, number: last + 1, ...counts, tags, linked: linked.toSorted() }
    this.#own = { number: attempt.number, why: "another operator has cancelled the attempt" }
    const hold = append({ group, partition: FIRST }, { _tag: "Hold", attempt })
    return wait("holding", "partition 0 has not taken the hold", [hold])
  }

  /** Returns undefined once the children's logs exist, and the parents' voters have prepared. */
  #prepare(counts: Pick<SplitAttempt, "from" | "to">, survey: Survey): SplitStep | undefined {
    const parents = survey.parentsOf(counts)
    const silent = parents.find(({ facts }) => facts?.partitions !== counts.from)
    if (silent !== undefined) return wait("reading", silenceOf(silent.address))
    const logs = survey.missingLogsOf(counts)
    if (logs.length > 0) return wait("preparing", "the new partitions have no logs yet", logs)
    const why = this.#awaitVoters("prepared", parents, ({ preparedFor }) => preparedFor === counts.to)
    return why === undefined ? undefined : wait("preparing", `${why} has not prepared the division`)
  }

  #decide(attempt: SplitAttempt, survey: Survey): SplitStep {
    const { group, number, from, to, tags } = attempt
    const first = { group, partition: FIRST }
    const members = survey.membersOf(attempt)
    const unheld = members.filter(({ facts }) => facts?.hold?.group !== group || facts.hold.number !== number)
    const unready = this.#prepare(attempt, survey)
    const [why] = [
      ...unheld.map((one) => whyBusy(one, group) ?? `${nameOf(one.address)} has not taken the hold`),
      ...members.flatMap((member) => whyUndrained(member, attempt) ?? []),
      ...(unready?._tag === "Wait" ? [unready.why] : []),
    ]
    const isWanted = to === this.#options.partitions && tags === this.#options.tags
    if (isWanted && why === undefined) {
      const split = append(first, { _tag: "Split", attempt: number })
      return wait("dividing", "partition 0 has not divided", [split])
    }
    // Two linked groups that split at once would wait for each other, so the one with the later name gives way.
    const yields = members.some(({ facts }) => facts?.hold !== undefined && facts.hold.group < group)
    if (!isWanted || yields || this.#waitedMs(`hold ${number}`) >= this.#options.holdMsMax) {
      if (this.#own?.number === number)
        this.#own.why =
          isWanted && why !== undefined ? why : "another operator has asked for other partitions"
      return wait("holding", "partition 0 has not cancelled the attempt", [
        append(first, { _tag: "Release", group, attempt: number, partitions: from, tags }),
      ])
    }
    const holds = unheld.map(({ address }) => append(address, { _tag: "Hold", attempt }))
    const actions = [...holds, ...(unready?._tag === "Wait" ? unready.actions : [])]
    return wait("holding", why ?? "", actions)
  }

  /** Returns undefined once the attempt has left nothing to do. */
  #settle(decision: SplitAttempt, survey: Survey): SplitStep | undefined {
    const { group, number, from, to, tags } = decision
    const pending = survey.membersOf(decision).filter(({ facts }) => !isSettled(facts, decision))
    const commands = pending.map(({ address }) =>
      address.group === group && to > from
        ? append(address, { _tag: "Split", attempt: number })
        : append(address, { _tag: "Release", group, attempt: number, partitions: to, tags }),
    )
    const logs = survey.missingLogsOf(decision)
    if (pending[0] !== undefined) {
      const why = `${nameOf(pending[0].address)} has not applied the decision`
      return wait("dividing", why, [...commands, ...logs])
    }
    if (logs.length > 0) return wait("starting", "the new partitions lack their rosters", logs)
    const parents = survey.parentsOf(decision)
    const children = parents
      .filter(({ facts }) => facts?.prunedSteps === 0)
      .flatMap(({ address }) => survey.childrenOf(address.partition, decision))
    const silent = children.find(({ facts }) => facts === undefined)
    if (silent !== undefined) return wait("starting", silenceOf(silent.address))
    if (survey.published < to)
      return wait("starting", "the metadata has the old count", [{ _tag: "Publish", partitions: to }])
    return this.#awaitDurability(children) ?? pruningStepOf(parents, number)
  }

  #awaitDurability(children: ReadonlyArray<Member>): SplitStep | undefined {
    const volatile = children.filter(({ view }) => view === undefined || !isDurable(view))
    if (volatile[0] !== undefined)
      return wait(
        "starting",
        `too few voters of ${nameOf(volatile[0].address)} have stored a checkpoint`,
        volatile.map(({ address }) => ({ _tag: "Checkpoint", partition: address.partition })),
      )
    // A voter that has not derived a child when the parent prunes must fetch all of it.
    const why = this.#awaitVoters("started", children, ({ applied }) => applied > 0)
    return why === undefined ? undefined : wait("starting", `${why} has not started`)
  }

  /**
   * Names a voter to wait for. Only a quorum is needed, and a voter that is down or slow delays the split only briefly.
   * If a single vote decides, all voters must have prepared.
   */
  #awaitVoters(
    name: "prepared" | "started",
    members: ReadonlyArray<Member>,
    isReady: (progress: SplitProgress) => boolean,
  ): string | undefined {
    const laggards = members.flatMap(({ address, view }) => {
      const voters = view?.roster.voters ?? []
      const late = voters.filter((voter) => !isReady(view?.progress.get(voter) ?? { applied: 0 }))
      const needsAll = name === "prepared" && view?.hasSoleVote === true
      const isNeeded = needsAll || voters.length - late.length < (view?.quorum ?? 1)
      return late
        .filter((voter) => isNeeded || view?.progress.has(voter))
        .map((voter) => ({ isNeeded, text: `replica ${voter} of ${nameOf(address)}` }))
    })
    const needed = laggards.find(({ isNeeded }) => isNeeded)
    if (needed !== undefined || laggards.length === 0) return needed?.text
    return this.#waitedMs(name) < this.#options.graceMs ? laggards[0]?.text : undefined
  }

  #waitedMs(name: string): number {
    if (!this.#timesMs.has(name)) this.#timesMs.set(name, this.#nowMs)
    return this.#nowMs - (this.#timesMs.get(name) ?? 0)
  }

  #isDue(action: SplitAction): boolean {
    const name = JSON.stringify(action)
    if (this.#nowMs < (this.#timesMs.get(name) ?? -Infinity) + REPEAT_MS) return false
    this.#timesMs.set(name, this.#nowMs)
    return true
  }
}

/** Returns a replica's answer to the operator. */
export function splitProgressOf(status: ReplicaStatus, preparedFor: number | undefined): SplitProgress {
  const view = status.split?.()
  if (view?.isCommitted !== true) return { applied: status.applied, preparedFor }
  const { attempts, decision, phase } = view.state
  const facts = {
    partitions: view.partitions,
    attempts,
    decision,
    hold: phase._tag === "Held" ? phase.attempt : undefined,
    isDrained: view.isDrained,
    prunedSteps: phase._tag === "Divided" ? phase.prunedSteps : undefined,
    roster: phase._tag === "Divided" ? phase.handover.roster : status.roster,
    linked: status.messaging?.().outbox.settings.links.map(({ group }) => group) ?? [],
  }
  return { applied: status.applied, facts, preparedFor, isDurable: view.isDurable }
}

/** Returns the latest facts that a quorum of voters report. One of them is correct, so the facts were true once. */
export function agreedFactsOf({ roster, quorum, progress }: SplitPartitionView): SplitFacts | undefined {
  const reports = roster.voters.flatMap((voter) => progress.get(voter) ?? [])
  const counts = new Map<string, number>()
  for (const { facts } of reports.toSorted((a, b) => b.applied - a.applied)) {
    if (facts === undefined) continue
    const text = JSON.stringify(facts)
    counts.set(text, (counts.get(text) ?? 0) + 1)
    if (counts.get(text) === quorum) return facts
  }
  return undefined
}

/** A partition that takes part in an attempt. */
interface Member {
  readonly address: PartitionAddress
  readonly view: SplitPartitionView | undefined
  readonly facts: SplitFacts | undefined
}

/** Finds the partitions of an attempt in one view of the groups. */
class Survey {
  readonly #world: SplitWorld
  readonly #group: GroupName
  readonly #members = new Map<string, Member>()

  constructor(world: SplitWorld, group: GroupName) {
    this.#world = world
    this.#group = group
  }

  get published(): number {
    return this.#world.published
  }

  factsAt(address: PartitionAddress): SplitFacts | undefined {
    return this.#memberAt(address).facts
  }

  parentsOf({ from }: Pick<SplitAttempt, "from">): ReadonlyArray<Member> {
    return Array.from({ length: from }, (_, index) => this.#ownAt(Partition(index)))
  }

  childrenOf(parent: Partition, counts: Pick<SplitAttempt, "from" | "to">): ReadonlyArray<Member> {
    return childrenOf(parent, counts).map((child) => this.#ownAt(child))
  }

  membersOf(attempt: Pick<SplitAttempt, "from" | "linked">): ReadonlyArray<Member> {
    const linked = attempt.linked.filter((group) => group !== this.#group && !this.#world.isGone(group))
    return [...this.parentsOf(attempt), ...linked.flatMap((group) => this.#partitionsOf(group))]
  }

  /** A child's metadata needs a roster of its parent from before the split, and in the end the last of those. */
  missingLogsOf(counts: Pick<SplitAttempt, "from" | "to">): ReadonlyArray<SplitAction> {
    return this.parentsOf(counts).flatMap(({ address: { partition: parent }, facts }) => {
      // A parent that has divided under other counts has a roster that is not its children's.
      const from = facts?.prunedSteps === undefined ? facts?.partitions : facts.decision?.from
      if (facts === undefined || from !== counts.from) return []
      const { roster } = facts
      return this.childrenOf(parent, counts)
        .filter(({ view }) => view === undefined || view.roster.epoch < roster.epoch)
        .map(({ address }): SplitAction => ({ _tag: "EnsureLog", child: address.partition, parent, roster }))
    })
  }

  /** A linked group may have split too, and its metadata may not say so yet. Its own partitions do. */
  #partitionsOf(group: GroupName): ReadonlyArray<Member> {
    const members: Array<Member> = []
    for (let count = 1; members.length < count;) {
      const member = this.#memberAt({ group, partition: Partition(members.length) })
      members.push(member)
      count = Math.max(count, member.facts?.partitions ?? 0)
    }
    return members
  }

  #ownAt(partition: Partition): Member {
    return this.#memberAt({ group: this.#group, partition })
  }

  #memberAt(address: PartitionAddress): Member {
    const known = this.#members.get(formatAddress(address))
    if (known !== undefined) return known
    const view = this.#world.partitionAt(address)
    const member = { address, view, facts: view && agreedFactsOf(view) }
    this.#members.set(formatAddress(address), member)
    return member
  }
}

/** Returns why a partition cannot take a hold of this group now. */
function whyBusy({ address, facts }: Member, group: GroupName): string | undefined {
  if (facts === undefined) return silenceOf(address)
  const other = facts.prunedSteps === undefined ? facts.hold?.group : address.group
  return other === undefined || other === group
    ? undefined
    : `${nameOf(address)} waits for the end of a split of group ${other}`
}

function whyUndrained({ address, facts }: Member, { group, linked }: SplitAttempt): string | undefined {
  const added = address.group === group ? facts?.linked.find((one) => !linked.includes(one)) : undefined
  if (added !== undefined) return `group ${added} was linked during the split`
  return facts?.isDrained === true ? undefined : `${nameOf(address)} has messages that are not acknowledged`
}

function isDurable({ roster, quorum, progress }: SplitPartitionView): boolean {
  return roster.voters.filter((voter) => progress.get(voter)?.isDurable === true).length >= quorum
}

function isSettled(facts: SplitFacts | undefined, { group, number }: SplitAttempt): boolean {
  if (facts === undefined || lastAttemptOf(facts, group) < number) return false
  return facts.hold?.group !== group || facts.hold.number > number
}

function pruningStepOf(parents: ReadonlyArray<Member>, attempt: number): SplitStep | undefined {
  const prunes = parents.flatMap(({ address, facts }) =>
    facts?.prunedSteps === undefined
      ? []
      : append(address, { _tag: "Prune", attempt, step: facts.prunedSteps }),
  )
  return prunes.length === 0
    ? undefined
    : wait("pruning", "the old partitions still have moved actors", prunes)
}

function wait(
  stage: SplitStage,
  why: string,
  actions: ReadonlyArray<SplitAction> = [],
): SplitStep & { readonly _tag: "Wait" } {
  return { _tag: "Wait", stage, why, actions }
}

function append(to: PartitionAddress, command: SplitCommand): SplitAction {
  return { _tag: "Append", to, bytes: encodeSplitCommand(command) }
}

function silenceOf(address: PartitionAddress): string {
  return `too few voters of ${nameOf(address)} are ready`
}

function nameOf({ group, partition }: PartitionAddress): string {
  return `partition ${partition} of group ${group}`
}

const FIRST = Partition(0)
