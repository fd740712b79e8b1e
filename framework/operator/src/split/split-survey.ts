import { type GroupName, Partition, type Roster } from "@lockstep/core"
import {
  type Connection,
  describeGroup,
  type GroupDescriptor,
  readStreamInfo,
  rosterFromMetadata,
  rosterSizeOf,
  streamName,
  UnknownGroup,
  isChildLogOf,
} from "@lockstep/nats"
import {
  firstPositionOf,
  type PartitionAddress,
  type SplitPartitionView,
  type SplitProgress,
  type SplitWorld,
} from "@lockstep/replication"
import {
  type GroupPlace,
  Inquiry,
  provenQuorumOf,
  SPLIT,
  type SplitAnswer,
  type SplitRequest,
} from "@lockstep/runtime"

/** A replica that has not answered for this long counts as down. */
const SILENCE_MS = 5000
const REREAD_MS = 2000

/** Keeps asking the replicas of a group, and of the groups that are linked with it, about splits. */
export class SplitSurvey implements SplitWorld, Disposable {
  readonly #connection: Connection
  readonly #own: GroupSurvey
  readonly #wanted: SplitRequest["wanted"]
  /** Undefined until the group has been looked up. */
  readonly #linked = new Map<GroupName, GroupSurvey | "gone" | undefined>()

  constructor(connection: Connection, group: GroupDescriptor, wanted: SplitRequest["wanted"]) {
    this.#connection = connection
    this.#own = new GroupSurvey(connection, group)
    this.#wanted = wanted
  }

  get published(): number {
    return this.#own.descriptor.partitions
  }

  /** Whether the group's replicas take requests for checkpoints from the log. */
  get executesLog(): boolean {
    return this.#own.answers.some(([, { decides }]) => decides === "votes")
  }

  /** A replica's reason for not preparing, if one has named any. */
  get obstacle(): string | undefined {
    return this.#own.answers.flatMap(([replica, { obstacle }]) =>
      obstacle ? `${replica}: ${obstacle}` : [],
    )[0]
  }

  partitionAt({ group, partition }: PartitionAddress): SplitPartitionView | undefined {
    if (group === this.#own.descriptor.group) return this.#own.viewOf(partition)
    const linked = this.#linked.get(group)
    this.#linked.set(group, linked)
    return typeof linked === "object" ? linked.viewOf(partition) : undefined
  }

  isGone(group: GroupName): boolean {
    return this.#linked.get(group) === "gone"
  }

  /** Makes the next `refresh` read the metadata. */
  invalidate(): void {
    this.#own.readAtMs = 0
  }

  /** Sends the next questions, and reads the metadata that is missing or old. Rejects with LogUnavailable. */
  async refresh(): Promise<void> {
    this.#own.ask(this.#wanted)
    for (const [name, linked] of this.#linked)
      if (linked === undefined) this.#linked.set(name, await this.#lookUp(name))
      else if (linked !== "gone") linked.ask(undefined)
    await Promise.all(this.#groups.map((one) => one.read()))
  }

  [Symbol.dispose](): void {
    for (const { inquiry } of this.#groups) inquiry[Symbol.dispose]()
  }

  get #groups(): ReadonlyArray<GroupSurvey> {
    return [this.#own, ...this.#linked.values()].filter((one) => typeof one === "object")
  }

  async #lookUp(name: GroupName): Promise<GroupSurvey | "gone"> {
    try {
      return new GroupSurvey(this.#connection, await describeGroup(this.#connection, name))
    } catch (cause) {
      if (cause instanceof UnknownGroup) return "gone"
      throw cause
    }
  }
}

interface KeptAnswer extends Omit<SplitAnswer, "progress"> {
  readonly progress: ReadonlyMap<number, SplitProgress>
  readonly atMs: number
}

class GroupSurvey {
  descriptor: GroupDescriptor
  readAtMs = performance.now() + REREAD_MS
  readonly inquiry: Inquiry<GroupPlace, SplitRequest, SplitAnswer, KeptAnswer>
  readonly #connection: Connection
  /** The rosters of the logs beyond the published count that the operator has asked for. Undefined if one has no entry. */
  readonly #unpublished = new Map<Partition, Roster | undefined>()

  constructor(connection: Connection, descriptor: GroupDescriptor) {
    this.#connection = connection
    this.descriptor = descriptor
    this.inquiry = new Inquiry(
      SPLIT,
      { connection, group: descriptor.group },
      { validate: (answer) => ({ ...answer, progress: new Map(answer.progress), atMs: performance.now() }) },
    )
  }

  get answers(): ReadonlyArray<readonly [replica: string, answer: KeptAnswer]> {
    return [...this.inquiry.answers].filter(([, { atMs }]) => performance.now() < atMs + SILENCE_MS)
  }

  viewOf(partition: Partition): SplitPartitionView | undefined {
    const roster = this.descriptor.rosters[partition] ?? this.#unpublished.get(partition)
    if (roster === undefined) {
      if (!this.#unpublished.has(partition)) this.readAtMs = 0
      return void this.#unpublished.set(partition, undefined)
    }
    const answers = new Map(this.answers.filter(([replica]) => roster.voters.some((one) => one === replica)))
    const stated = roster.voters.map((voter) => answers.get(voter)?.quorum)
    const quorum = provenQuorumOf(stated, rosterSizeOf(this.descriptor))
    return {
      roster,
      quorum,
      hasSoleVote: quorum === 1 && answers.values().some(({ decides }) => decides === "votes"),
      progress: new Map(
        Array.from(answers, ([voter, one]) => [voter, one.progress.get(partition) ?? UNSTARTED]),
      ),
    }
  }

  ask(wanted: SplitRequest["wanted"]): void {
    const { rosters, partitions: published } = this.descriptor
    const members = [...rosters, ...this.#unpublished.values()].flatMap(
      (one) => one?.voters.concat(one.standbys) ?? [],
    )
    this.inquiry.send({ wanted, published }, [...new Set([...members, ...this.inquiry.answers.keys()])])
  }

  async read(): Promise<void> {
    if (performance.now() < this.readAtMs) return
    this.descriptor = await describeGroup(this.#connection, this.descriptor.group)
    const { group, partitions } = this.descriptor
    const reads = [...this.#unpublished.keys()].map(async (partition) => {
      if (partition < partitions) return void this.#unpublished.delete(partition)
      const log = await readStreamInfo(this.#connection, streamName(group, partition))
      const isReady =
        log !== undefined &&
        isChildLogOf(this.descriptor, log) &&
        log.state.last_seq >= firstPositionOf(partition)
      this.#unpublished.set(partition, isReady ? rosterFromMetadata(log.config.metadata) : undefined)
    })
    await Promise.all(reads)
    this.readAtMs = performance.now() + REREAD_MS
  }
}

const UNSTARTED: SplitProgress = { applied: 0 }
