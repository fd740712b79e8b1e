import { randomUUID } from "node:crypto"
import { GroupName, OPERATOR_SOURCE, Partition } from "@lockstep/core"
import {
  append,
  checkSigningKey,
  type Connection,
  describeGroup,
  type GroupDescriptor,
  LogUnavailable,
  readStreamState,
  streamName,
} from "@lockstep/nats"
import { encodeMessagingEntry, type OutboxChange } from "@lockstep/replication"
import type { MessagingReport } from "@lockstep/runtime"
import { type GroupProfile, OutboxSurvey } from "./outbox-survey.ts"

/** The partitions whose outboxes an operator reads or changes. */
export interface OutboxSelection {
  readonly group: string
  /** Default: all partitions. */
  readonly partition?: number | undefined
  /** Time to wait for the replicas, in milliseconds. Default: 30,000. */
  readonly deadlineMs?: number | undefined
}

/** One partition's outbox, with settings that are committed. */
export interface CommittedOutbox {
  readonly partition: Partition
  readonly settings: MessagingReport["settings"]
  /** The reports that agree on the settings. Their other fields may differ, and may be false. */
  readonly reports: ReadonlyArray<MessagingReport>
}

/** A change, or a function that derives it from a partition's outbox and returns undefined if none is needed. */
export type OutboxChangeSource =
  | OutboxChange
  | ((outbox: CommittedOutbox) => OutboxChange | undefined | Promise<OutboxChange | undefined>)

/**
 * An operation on the links, channels or runs of a group is impossible.
 *
 * Effect: Nothing was changed.
 *
 * Remedy: Fix the problem that the message names.
 */
export class MessagingRefused extends Error {
  readonly _tag = "MessagingRefused"
  override readonly name = "MessagingRefused"
  /** Whether a group has no class with `messaging: true`, or the groups have different authorities. */
  readonly reason: "no-messaging" | "other-authority"
  /** The problem alone, without the effect and the remedy. */
  readonly problem: string

  constructor(reason: MessagingRefused["reason"], problem: string) {
    const remedy = {
      "no-messaging": "Set that option on a class of the group, and deploy the new build first",
      "other-authority": "Create linked groups from one manifest, so that they share its authority",
    }[reason]
    super(`Messaging is not possible: ${problem}. Nothing was changed. ${remedy}.`)
    this.reason = reason
    this.problem = problem
  }
}

/**
 * Too few of a group's replicas have confirmed its messaging settings before the deadline.
 *
 * Effect: If `isAppended` is true, the change may still take effect. Other partitions and groups may have changed.
 *
 * Remedy: Start the group's replicas, and repeat the operation. That is safe.
 */
export class MessagingUnconfirmed extends Error {
  readonly _tag = "MessagingUnconfirmed"
  override readonly name = "MessagingUnconfirmed"
  /** The group whose replicas did not confirm. */
  readonly group: string
  /** Whether the change was sent to that group's log. */
  readonly isAppended: boolean
  /** The problem alone, without the effect and the remedy. */
  readonly problem: string

  constructor(
    group: string,
    found: { readonly silent: ReadonlyArray<string>; readonly isAppended: boolean },
  ) {
    const { silent, isAppended } = found
    const why =
      silent.length > 0
        ? `${silent.join(", ")} did not answer`
        : "all answered, but too few execute a build with `messaging: true`; they may wait for another build"
    const problem = `too few replicas of group ${group} have confirmed its messaging settings (${why})`
    super(
      `Messaging is not ready: ${problem}. ${isAppended ? "The change may still take effect." : "That group was not changed."} Check that its replicas run (lockstep status), then try again.`,
    )
    this.problem = problem
    this.group = group
    this.isAppended = isAppended
  }
}

const DEADLINE_MS = 30_000

/** A change is appended again after this time, because a primary that fails over may have lost it. */
const REPEAT_MS = 1000

/**
 * Appends an operator's change to the logs of a group's partitions, and repeats it until a quorum of voters, or the
 * primary, report it as committed. Returns the partitions that it has changed.
 *
 * Rejects with MessagingRefused, MessagingUnconfirmed, LogUnavailable or UnknownGroup, after all partitions have
 * ended their attempts.
 */
export async function changeOutbox(
  connection: Connection,
  options: OutboxSelection & { readonly change: OutboxChangeSource },
): Promise<ReadonlyArray<Partition>> {
  const group = await describeGroup(connection, GroupName(options.group))
  checkSigningKey(connection.key, group, "operator")
  using operator = new OutboxOperator(connection, group, options)
  const results = await Promise.allSettled(
    operator.partitions.map(async (partition) =>
      (await operator.change(partition, options.change)) ? [partition] : [],
    ),
  )
  return results.flatMap((result) => {
    if (result.status === "rejected") throw result.reason
    return result.value
  })
}

/** Reads the committed outboxes of a group's partitions. Rejects like {@link changeOutbox}. */
export async function readOutboxes(
  connection: Connection,
  options: OutboxSelection,
): Promise<ReadonlyArray<CommittedOutbox>> {
  const group = await describeGroup(connection, GroupName(options.group))
  using operator = new OutboxOperator(connection, group, options)
  return await Promise.all(operator.partitions.map((partition) => operator.read(partition)))
}

/** Asks a group's voters what its links must record. Rejects with MessagingUnconfirmed without a majority. */
export async function readGroupProfile(
  connection: Connection,
  group: GroupDescriptor,
  deadlineMs = DEADLINE_MS,
): Promise<GroupProfile> {
  using survey = new OutboxSurvey(connection, group)
  const profile = await survey.until(() => survey.profile(), performance.now() + deadlineMs)
  if (profile !== undefined) return profile
  throw new MessagingUnconfirmed(group.group, { silent: survey.silent(0), isAppended: false })
}

/** Returns the refusal for a group that has no outbox. */
export function noMessagingError(group: string): MessagingRefused {
  return new MessagingRefused(
    "no-messaging",
    `the replicas of group ${group} host no class with \`messaging: true\``,
  )
}

/** One operation on the outboxes of a group, with one deadline. */
class OutboxOperator implements Disposable {
  readonly partitions: ReadonlyArray<Partition>
  readonly #connection: Connection
  readonly #group: GroupName
  readonly #survey: OutboxSurvey
  readonly #untilMs: number

  constructor(connection: Connection, group: GroupDescriptor, selection: OutboxSelection) {
    const { partition: only, deadlineMs = DEADLINE_MS } = selection
    this.partitions = group.rosters.flatMap((_, index) => ((only ?? index) === index ? Partition(index) : []))
    if (this.partitions.length === 0)
      throw new TypeError(
        `Group ${group.group} has no partition ${only}. Use a partition from 0 to ${group.partitions - 1}.`,
      )
    this.#connection = connection
    this.#group = group.group
    this.#survey = new OutboxSurvey(connection, group)
    this.#untilMs = performance.now() + deadlineMs
  }

  async read(partition: Partition): Promise<CommittedOutbox> {
    // Without this fence, a faulty replica and a slow one could agree on settings that have been replaced.
    const { lastSeq } = await readStreamState(this.#connection, streamName(this.#group, partition))
    const outbox = await this.#survey.until(() => {
      if (this.#survey.profile()?.usesMessaging === false) throw noMessagingError(this.#group)
      return this.#committed(partition, lastSeq)
    }, this.#untilMs)
    if (outbox === undefined) throw this.#unconfirmed(partition, { isAppended: false })
    return outbox
  }

  /** Returns false if no change was needed. */
  async change(partition: Partition, source: OutboxChangeSource): Promise<boolean> {
    let outbox = await this.read(partition)
    for (let isRepeated = false; ; isRepeated = true) {
      const change = typeof source === "function" ? await source(outbox) : source
      if (change === undefined) return isRepeated
      const [revision, id] = [outbox.settings.revision + 1, randomUUID()]
      const entry = encodeMessagingEntry({ _tag: "Change", revision, id, change })
      outbox = await this.#appendUntil(partition, entry, revision)
      // Another id means that another operator was faster, or has followed. Every change is safe to repeat.
      if (outbox.settings.changeId === id) return true
    }
  }

  [Symbol.dispose](): void {
    this.#survey[Symbol.dispose]()
  }

  async #appendUntil(partition: Partition, entry: Uint8Array, revision: number): Promise<CommittedOutbox> {
    const log = { group: this.#group, partition, writer: OPERATOR_SOURCE } as const
    const find = (): CommittedOutbox | undefined => {
      const outbox = this.#committed(partition, 0)
      return outbox !== undefined && outbox.settings.revision >= revision ? outbox : undefined
    }
    do {
      const result = await append(this.#connection, log, entry)
      if (result._tag === "Refused")
        throw new LogUnavailable(
          this.#connection.nats.getServer(),
          result.detail,
          "Fix that, then try again; repeating the change is safe.",
          `The change may not have reached all partitions of group ${this.#group}.`,
        )
      const outbox = await this.#survey.until(find, Math.min(this.#untilMs, performance.now() + REPEAT_MS))
      if (outbox !== undefined) return outbox
    } while (performance.now() < this.#untilMs)
    throw this.#unconfirmed(partition, { isAppended: true })
  }

  #committed(partition: Partition, lastSeq: number): CommittedOutbox | undefined {
    const reports = this.#survey.committed(partition, lastSeq)
    return reports?.[0] && { partition, settings: reports[0].settings, reports }
  }

  #unconfirmed(partition: Partition, { isAppended }: { readonly isAppended: boolean }): MessagingUnconfirmed {
    return new MessagingUnconfirmed(this.#group, { silent: this.#survey.silent(partition), isAppended })
  }
}
