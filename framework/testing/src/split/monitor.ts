import { ACTOR_ROW_PREFIX, actorRowId, OUTBOX_CLASS, parseActorRowId } from "@lockstep/actor"
import { digest, type GroupName, Partition, partitionOf } from "@lockstep/core"
import {
  childrenOf,
  decodeSplitState,
  formatAddress,
  type Share,
  SPLIT_ROW_ID,
  type SplitView,
  type TransactionalOutbox,
} from "@lockstep/replication"
import type { Findings } from "../world-checks/findings.ts"
import type { DividingHost, HostObserver } from "./host.ts"
import type { SimulatedMachine } from "./machine.ts"
import type { SimulatedPartition } from "./partition.ts"
import type { GroupPlan } from "./scenario.ts"

interface MonitorOptions {
  readonly group: {
    readonly name: GroupName
    readonly plan: GroupPlan
    readonly partitions: ReadonlyArray<SimulatedPartition>
    readonly faulty: ReadonlyArray<SimulatedMachine>
  }
  readonly findings: Findings
  readonly everyPartition: () => ReadonlyArray<SimulatedPartition>
}

const FROZEN = "the children's rows stay frozen until pruning"

type Divided = SplitView["state"]["phase"] & { readonly _tag: "Divided" }
type ActorName = Parameters<typeof partitionOf>[0]

/** Checks the invariants of one group's splits while they happen (decision 43). */
export class SplitMonitor implements HostObserver {
  readonly #options: MonitorOptions
  /** The number of partitions that the group has reached. */
  count: number
  /** For each child, the last number that its parent had given to a timer or a message. */
  readonly inheritedNumbers = new Map<Partition, number>()
  /** The divisions of each partition, in order. A child's first is the one that it comes from, at position 0. */
  readonly #divisions = new Map<
    Partition,
    ReadonlyArray<{ readonly position: number; readonly to: number }>
  >()
  /** The parents that have divided, and have yet to prune. */
  readonly #unpruned = new Map<Partition, Divided>()
  /** The first value that any replica has had for something that all must agree on. */
  readonly #firsts = new Map<string, string>()

  constructor(options: MonitorOptions) {
    const { created } = options.group.plan
    this.#options = options
    this.count = created
    for (let index = 0; index < created; index++)
      this.#divisions.set(Partition(index), [{ position: 0, to: created }])
  }

  isLive(partition: Partition): boolean {
    return this.#divisions.has(partition)
  }

  /** Checks that a partition has owned the actor of a command that it has executed at `position`. */
  onExecuted(partition: Partition, actor: ActorName, position: number): void {
    const count = this.#divisions.get(partition)?.findLast((one) => one.position < position)?.to
    if (count !== undefined && this.#ownerOf(actor, count) !== partition)
      this.#report(
        "an actor executes only in the partition that owns it",
        `${actor.key} at ${partition}/${position}`,
      )
  }

  onView(host: DividingHost, { isCommitted, state: { decision, phase } }: SplitView): void {
    if (!isCommitted || decision === undefined || host.machine.isLiar) return
    const { number, from, to } = decision
    if (this.#agree("an attempt is split everywhere or nowhere", `attempt ${number}`, `${from} to ${to}`))
      host.world.count(`split: ${to > from ? `from ${from} to ${to}` : "cancelled"}`)
    if (phase._tag !== "Divided") return
    const [{ partition }, { position }] = [host, phase.handover]
    if (this.#agree("a partition divides once", `attempt ${number} of ${partition}`, `${position}`))
      this.#onDivided(host, phase)
    if (phase.prunedSteps === 0 || this.#unpruned.get(partition)?.attempt.number !== number) return
    this.#unpruned.delete(partition)
    for (const child of childrenOf(partition, phase.attempt))
      this.#checkIsStored(child, "a parent prunes only rows that its children have stored", () => true)
  }

  onDropped({ partition, name }: DividingHost): void {
    const phase = this.#unpruned.get(partition)
    const voters = phase?.handover.roster.voters ?? []
    if (phase === undefined || !voters.includes(name)) return
    for (const child of childrenOf(partition, phase.attempt))
      this.#checkIsStored(
        child,
        "a child's voter keeps the parent until enough voters have stored the child",
        (host) =>
          voters.includes(host.name) || host.world.operator.stated.epoch > phase.handover.roster.epoch,
      )
  }

  /** Even a replica whose state is corrupt must derive the right children, or none. */
  onShare(_: DividingHost, { partition, root, handover }: Share): void {
    const summary = `${root.slice(0, 8)} from position ${handover.position}, epoch ${handover.roster.epoch}`
    this.#agree("all replicas derive the same children", `child ${partition}`, summary)
  }

  onStored(host: DividingHost): void {
    const row = host.machine.isLiar ? undefined : host.disk.read(SPLIT_ROW_ID)
    // A restarted replica has verified its rows, but a replica of another build may have rotten ones.
    if (row === undefined || host.status?.split === undefined) return
    const { phase, partitions = this.#options.group.plan.created } = decodeSplitState(row)
    const foreign = [...host.disk.rows()].filter(([id]) => {
      const actor = id.startsWith(ACTOR_ROW_PREFIX) ? parseActorRowId(id) : undefined
      return actor && actor.type !== OUTBOX_CLASS.type && this.#ownerOf(actor, partitions) !== host.partition
    })
    if (phase._tag !== "Divided" && foreign[0] !== undefined)
      this.#report(
        "no foreign row is left after pruning",
        `${host.partition} has ${JSON.stringify(foreign[0][0])}`,
      )
    if (phase._tag !== "Divided" || phase.prunedSteps > 0) return
    for (const { type, trimmed, last } of phase.handover.outbox?.events ?? [])
      if (
        trimmed < last &&
        host.disk.read(actorRowId(OUTBOX_CLASS.type, `v${type}:${trimmed + 1}`)) === undefined
      )
        this.#report(FROZEN, `${host.partition} has deleted batch ${trimmed + 1} of the events of ${type}`)
    // A standby may have finished a call that the voters will skip.
    if ("stuck" in host.world.scenario && host.status.split().finalUpTo < phase.handover.position) return
    // A new build may execute the entries before the split again, as long as the split is not final.
    const { own, since } = host.status.build ?? {}
    const subject = `rows of ${host.partition} at ${phase.handover.position}, build ${own?.slice(0, 8)} since ${since}`
    const rows = foreign.map(([id, bytes]) => id + digest(bytes)).toSorted()
    this.#agree(FROZEN, subject, digest(rows.join()).slice(0, 8))
  }

  #onDivided({ partition: parent, status }: DividingHost, phase: Divided): void {
    const { attempt, handover } = phase
    this.#unpruned.set(parent, phase)
    const [{ to, from, group }, { position, timeNs }] = [attempt, handover]
    this.count = Math.max(this.count, to)
    this.#divisions.set(parent, [...(this.#divisions.get(parent) ?? []), { position, to }])
    for (const child of childrenOf(parent, attempt)) {
      this.#divisions.set(child, [{ position: 0, to }])
      this.inheritedNumbers.set(child, handover.outbox?.lastNumber ?? 0)
    }
    this.#checkIsDrained(status?.messaging?.().outbox, Number(timeNs / 1_000_000n) * 1000)
    for (const sender of this.#options.everyPartition()) {
      const outbox = sender.status?.applied === sender.world.log.lastSeq ? sender.outbox : undefined
      if (outbox?.routes.linkTo(group)?.partitions === from)
        this.#checkIsDrained(outbox, Number.POSITIVE_INFINITY)
    }
  }

  /** Checks the batches to and from the group that are older than `beforeUs`. */
  #checkIsDrained(outbox: TransactionalOutbox | undefined, beforeUs: number): void {
    if (outbox === undefined) return
    for (const { to, trimmed } of outbox.outbound.all()) {
      const { timeUs = Number.POSITIVE_INFINITY } = outbox.outbound.batch(to, trimmed.number + 1) ?? {}
      if (timeUs < beforeUs && [to.group, outbox.address.group].includes(this.#options.group.name))
        this.#report(
          "no channel holds a batch from the old routing at a division",
          `${formatAddress(outbox.address)} keeps one for ${formatAddress(to)}`,
        )
    }
  }

  /** Judges by the disks. Each faulty machine may have lost its copy, or lied about it. */
  #checkIsStored(child: Partition, rule: string, counts: (host: DividingHost) => boolean): void {
    const { partitions, faulty } = this.#options.group
    const { hosts, world } = partitions[child] as SimulatedPartition // a child is one of the group's partitions
    const holders = hosts
      .filter(counts)
      .filter(({ disk, machine }) => disk.checkpointSeq > 0 || faulty.some((one) => one === machine))
    if (holders.length < world.mode.holders) this.#report(rule, `${holders.length} machines have ${child}`)
  }

  /** Returns true if `subject` has had no value yet. */
  #agree(rule: string, subject: string, value: string): boolean {
    const first = this.#firsts.get(subject)
    if (first === undefined) this.#firsts.set(subject, value)
    else if (first !== value) this.#report(rule, `${subject}: ${first}, but also ${value}`)
    return first === undefined
  }

  #ownerOf(actor: ActorName, partitions: number): Partition {
    return partitionOf(actor, { partitions, tags: this.#options.group.plan.tags })
  }

  #report(rule: string, detail: string): void {
    const { findings, group } = this.#options
    if (findings.failures.every((known) => known.rule !== rule))
      findings.report(rule, [`${group.name}: ${detail}`])
  }
}
