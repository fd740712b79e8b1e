import { decodeKey, encodeKey, GroupName, Partition, partitionOf, type TableKey } from "@lockstep/core"
import {
  checkSigningKey,
  type Connection,
  describeGroup,
  type GroupDescriptor,
  openConnection,
} from "@lockstep/nats"
import {
  askReplicas,
  type InspectionAnswers,
  type InspectionQuestion,
  type Unanswered,
} from "@lockstep/runtime"
import { errorMessageOf, Failure } from "../../text/failure.ts"
import { checkUnblocked } from "../refusal.ts"
import type { GroupStatusQueryOptions } from "../status/survey.ts"
import { ANSWER_SCHEMAS, type OperatorQuestion } from "./answers.ts"
import { compareCopies } from "./comparison.ts"
import { describeDissent, summariseDissent } from "./evidence.ts"
import type {
  ActorInspection,
  DissentInspection,
  DissentList,
  InspectedKeys,
  Inspector,
  UnreadCopy,
} from "./report.ts"

const PATIENCE_MS = 3000
/** Listing keys reads all keys of a class, in slices. */
const KEYS_PATIENCE_MS = 30_000
const KEYS_MAX = 999
const NAME_LENGTH_MAX = 4096
/** Busy replicas are asked again for their state at this much later a log time, which none has passed. */
const ALIGNMENT_MS = 300

/**
 * Connects, and returns an inspector of one group. Rejects with `LogUnavailable` or `ServerTooOld`. Its methods
 * also reject with `UnknownGroup`, and with a `Failure` unless the login is the operator's.
 */
export async function openInspector(options: GroupStatusQueryOptions): Promise<Inspector> {
  const forbidden: Array<string> = []
  const onForbidden = (_: string, subject: string): void => void (forbidden[0] = subject)
  const connection = await openConnection({ ...options, name: "lockstep-inspect" }, onForbidden, "messages")
  return new GroupInspector(connection, options, forbidden)
}

/** Reads the JSON text of a table's key, as a cursor has it. Throws a `Failure`. */
export function parseTableKey(text: string): TableKey {
  try {
    const key = encodeKey(JSON.parse(text))
    if (key !== undefined && key.length <= NAME_LENGTH_MAX) return decodeKey(key)
  } catch {
    // not JSON
  }
  throw new Failure(
    "usage",
    "that is not the key of a table's entry.",
    `write it as JSON, such as 7, "tea" or ["ada",7]`,
  )
}

interface Replies<Tag extends OperatorQuestion> {
  readonly answers: ReadonlyArray<{ readonly replica: string; readonly answer: InspectionAnswers[Tag] }>
  readonly unread: ReadonlyArray<UnreadCopy>
}

class GroupInspector implements Inspector {
  readonly #connection: Connection
  readonly #options: GroupStatusQueryOptions
  /** Holds a subject once the servers have refused one. */
  readonly #forbidden: ReadonlyArray<string>

  constructor(connection: Connection, options: GroupStatusQueryOptions, forbidden: ReadonlyArray<string>) {
    this.#connection = connection
    this.#options = options
    this.#forbidden = forbidden
  }

  async actor(
    type: string,
    key: string,
    table?: Parameters<Inspector["actor"]>[2],
  ): Promise<ActorInspection> {
    checkLengths(type, key, table?.name ?? "")
    const question = { _tag: "Actor", type, key, ...(table && { table }) } as const
    const group = await this.#describe()
    const partition = partitionOf({ type, key }, group)
    const compare = ({ answers, unread }: Replies<"Actor">): ActorInspection => {
      const snapshots = answers.map(({ replica, answer }) => Object.assign(answer.actor, { replica }))
      return { group: group.group, partition, type, key, ...compareCopies(snapshots, unread) }
    }
    const first = await this.#ifUndivided(this.#ask(group, partition, question))
    const [inspection, times] = [compare(first), first.answers.flatMap(({ answer }) => answer.logMs ?? [])]
    if (inspection.verdict !== "unsettled" || times.length === 0) return inspection
    // The median, because a faulty replica may name any time.
    const atLogMs = (times.toSorted((a, b) => a - b)[Math.floor(times.length / 2)] ?? 0) + ALIGNMENT_MS
    const replicas = first.answers.map(({ replica }) => replica)
    const second = await this.#ask(group, partition, { ...question, atLogMs }, replicas)
    const answers = first.answers.map(
      (one) => second.answers.find(({ replica }) => replica === one.replica) ?? one,
    )
    return compare({ answers, unread: first.unread })
  }

  async keys(type: string, range: Parameters<Inspector["keys"]>[1] = {}): Promise<InspectedKeys> {
    const { prefix = "", after = "" } = range
    checkLengths(type, prefix, after)
    const limit = Math.max(1, Math.min(KEYS_MAX, Math.floor(range.limit ?? 100) || 1))
    const group = await this.#describe()
    const question = { _tag: "Keys", type, prefix, after, limit: limit + 1 } as const
    const pages = await this.#ifUndivided(
      Promise.all(group.rosters.map((_, index) => this.#keysIn(group, Partition(index), question))),
    )
    const keys = [...new Set(pages.flat().flatMap((page) => page.keys))].toSorted()
    const counted = pages.reduce((sum, all) => sum + Math.max(...all.map(({ total }) => total)), 0)
    return { keys: keys.slice(0, limit), hasMore: keys.length > limit, total: Math.max(counted, keys.length) }
  }

  async dissents(): Promise<DissentList> {
    const group = await this.#describe()
    const replies = await Promise.all(
      group.rosters.map((_, i) => this.#ask(group, Partition(i), { _tag: "Dissents" })),
    )
    const dissents = replies.flatMap(({ answers }, partition) => {
      const bySeq = Map.groupBy(
        answers.flatMap(({ answer }) => answer),
        ({ seq }) => seq,
      )
      return Array.from(bySeq.values(), (records) => summariseDissent(partition, records))
    })
    const unread = new Map(replies.flatMap((one) => one.unread).map((one) => [one.replica, one]))
    return {
      group: group.group,
      dissents: dissents.toSorted((a, b) => b.timeMs - a.timeMs || b.seq - a.seq),
      unread: [...unread.values()],
    }
  }

  async dissent(at: {
    readonly partition: number
    readonly seq: number
  }): Promise<DissentInspection | undefined> {
    const { partition, seq } = at
    const group = await this.#describe()
    if (group.rosters[partition] === undefined || !Number.isSafeInteger(seq) || seq < 0) return undefined
    const { answers, unread } = await this.#ask(group, Partition(partition), { _tag: "Evidence", seq })
    const records = answers.flatMap(({ replica, answer }) =>
      answer.filter((record) => record.seq === seq).map((record) => Object.assign(record, { replica })),
    )
    if (records.length === 0) return undefined
    const lacking = answers
      .filter(({ replica }) => !records.some((record) => record.replica === replica))
      .map(({ replica }): UnreadCopy => ({ replica, status: "unavailable", detail: "has kept no evidence" }))
    const place = { group: group.group, partition, isSigned: group.authority !== undefined }
    return describeDissent(place, records, [...unread, ...lacking])
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#connection.close()
  }

  async #describe(): Promise<GroupDescriptor> {
    const group = await describeGroup(this.#connection, GroupName(this.#options.group))
    try {
      checkSigningKey(this.#connection.key, group, "operator")
    } catch (cause) {
      throw new Failure(
        "refused",
        `state needs the operator's key. ${errorMessageOf(cause)}`,
        OPERATOR_ADVICE,
      )
    }
    return group
  }

  /** A divided partition keeps outdated copies of the actors that have moved. */
  async #ifUndivided<Result>(reading: Promise<Result>): Promise<Result> {
    const check = checkUnblocked(this.#connection, "inspection", { groups: [this.#options.group] })
    return (await Promise.all([reading, check]))[0]
  }

  /** Asks one replica after another, until one has all actors of the partition. */
  async #keysIn(
    group: GroupDescriptor,
    partition: Partition,
    question: InspectionQuestion & { readonly _tag: "Keys" },
  ): Promise<ReadonlyArray<InspectionAnswers["Keys"]>> {
    const [pages, reasons] = [Array<InspectionAnswers["Keys"]>(), Array<string>()]
    for (const replica of this.#replicasOf(group, partition)) {
      const { answers, unread } = await this.#ask(group, partition, question, [replica])
      const page = answers[0]?.answer
      if (page?.isPartial === false) return [page]
      if (page !== undefined) pages.push(page)
      reasons.push(...unread.map(({ detail }) => `${replica} ${detail}`))
    }
    if (pages.length > 0) return pages
    throw new Failure("failed", `no replica has listed the keys: ${reasons.join("; ")}.`, "lockstep status")
  }

  async #ask<Tag extends OperatorQuestion>(
    group: GroupDescriptor,
    partition: Partition,
    question: InspectionQuestion & { readonly _tag: Tag },
    replicas = this.#replicasOf(group, partition),
  ): Promise<Replies<Tag>> {
    const tag: Tag = question._tag
    const timeoutMs = tag === "Keys" ? KEYS_PATIENCE_MS : (this.#options.patienceMs ?? PATIENCE_MS)
    const place = { connection: this.#connection, group, partition }
    const replies = [...(await askReplicas(place, question, { replicas, timeoutMs }))]
    if (
      this.#forbidden.length > 0 ||
      (replies.length > 0 && replies.every(([, { _tag }]) => _tag === "Forbidden"))
    )
      throw new Failure(
        "refused",
        "state needs the operator's login, and this one was refused.",
        OPERATOR_ADVICE,
      )
    const [answers, unread] = [Array<Replies<Tag>["answers"][number]>(), Array<UnreadCopy>()]
    for (const [replica, reply] of replies) {
      const parsed = reply._tag === "Answered" ? ANSWER_SCHEMAS[tag].safeParse(reply.answer) : undefined
      if (parsed?.success === true) answers.push({ replica, answer: parsed.data })
      else unread.push({ replica, ...(reply._tag === "Answered" ? MALFORMED : reasonOf(reply)) })
    }
    return { answers, unread }
  }

  #replicasOf({ rosters }: GroupDescriptor, partition: Partition): ReadonlyArray<string> {
    const { voters = [], standbys = [], previous = [] } = rosters[partition] ?? {}
    return [...new Set([...voters, ...standbys, ...previous])]
  }
}

const OPERATOR_ADVICE = "run the command with --manifest, on a machine that has the operator's key"
const MALFORMED = { status: "unavailable", detail: "has sent a malformed answer" } as const

function reasonOf(reply: Unanswered): Omit<UnreadCopy, "replica"> {
  switch (reply._tag) {
    case "Stopped":
      return { status: "silent", detail: "is not running" }
    case "Silent":
      return { status: "silent", detail: "does not answer" }
    case "Forbidden":
      return { status: "unavailable", detail: "has refused the key" }
    case "Failed":
      return { status: "unavailable", detail: `cannot answer: ${reply.error.slice(0, 1000)}` }
  }
}

function checkLengths(...names: ReadonlyArray<string>): void {
  if (names.some(({ length }) => length > NAME_LENGTH_MAX))
    throw new Failure("usage", "no class name or actor key is that long.", "lockstep actors")
}
