import { randomUUID } from "node:crypto"
import { setTimeout as sleep } from "node:timers/promises"
import { GroupName, Partition } from "@lockstep/core"
import {
  type Connection,
  describeGroup,
  type GroupDescriptor,
  readStreamState,
  streamName,
} from "@lockstep/nats"
import {
  encodeOutboxQuery,
  type OutboxAnswers,
  type OutboxQuery,
  type RunPage,
  statusReportSubject,
  statusRequestSubject,
  subscribeToStatusReports,
} from "@lockstep/runtime"
import * as z from "zod"
import {
  changeOutbox,
  MessagingUnconfirmed,
  type OutboxChangeSource,
  readGroupProfile,
} from "../../messaging/outbox.ts"
import { type AgreedOutbox, agreeOnOutbox, agreeOnRuns, findEqual } from "./agreement.ts"
import { ANSWER_SCHEMAS } from "./answers.ts"

type Question<Tag extends keyof OutboxAnswers> = OutboxQuery["question"] & { readonly _tag: Tag }

const POLL_INTERVAL_MS = 5
/** A query is repeated, because an answer can be lost, and the replicas of a busy group may differ for a moment. */
const RESEND_INTERVAL_MS = 200
/** Time that the remaining voters get, once a quorum has answered. */
const GRACE_MS = 50
/** Time that the replicas get to give equal pages of runs, before each run is believed by itself. */
const EQUAL_PAGES_WAIT_MS = 500

/** The outboxes of one group, for an operator. No answer is believed unless a quorum, or the primary, gives it. */
export class GroupOutboxes {
  /** False if the group's mode or release has no runs, so that its replicas must not be asked for them. */
  readonly mayHaveRuns: boolean
  readonly #connection: Connection
  readonly #group: GroupDescriptor
  readonly #quorum: number
  readonly #timeoutMs: number

  /** Returns undefined for a group without messaging. Rejects with MessagingUnconfirmed or UnknownGroup. */
  static async open(
    connection: Connection,
    name: string,
    timeoutMs: number,
  ): Promise<GroupOutboxes | undefined> {
    const group = await describeGroup(connection, GroupName(name))
    const { usesMessaging, quorum, mayHaveRuns } = await readGroupProfile(connection, group, timeoutMs)
    return usesMessaging
      ? new GroupOutboxes(connection, group, { quorum, timeoutMs, mayHaveRuns })
      : undefined
  }

  private constructor(
    connection: Connection,
    group: GroupDescriptor,
    rules: { readonly quorum: number; readonly timeoutMs: number; readonly mayHaveRuns: boolean },
  ) {
    this.mayHaveRuns = rules.mayHaveRuns
    this.#connection = connection
    this.#group = group
    this.#quorum = rules.quorum
    this.#timeoutMs = rules.timeoutMs
  }

  get name(): GroupName {
    return this.#group.group
  }

  get partitions(): ReadonlyArray<Partition> {
    return this.#group.rosters.map((_, index) => Partition(index))
  }

  /** Returns a partition's figures and channels. Rejects with MessagingUnconfirmed, like the other methods. */
  read(partition: Partition): Promise<AgreedOutbox> {
    return this.#collect(partition, { _tag: "Channels" }, (reports) => agreeOnOutbox(reports, this.#quorum))
  }

  /** Returns the answer that a quorum gives in the same words. */
  ask<Tag extends keyof OutboxAnswers>(
    partition: Partition,
    question: Question<Tag>,
  ): Promise<OutboxAnswers[Tag]> {
    return this.#collect(partition, question, (answers) => findEqual(answers, this.#quorum))
  }

  /** Returns a page of runs. In a busy partition, it may lack a run that changes at this moment. */
  readRuns(partition: Partition, question: Omit<Question<"Runs">, "_tag">): Promise<RunPage> {
    const untilMs = performance.now() + EQUAL_PAGES_WAIT_MS
    return this.#collect(
      partition,
      { _tag: "Runs", ...question },
      (pages) =>
        findEqual(pages, this.#quorum) ??
        (performance.now() < untilMs ? undefined : agreeOnRuns(pages, this.#quorum)),
    )
  }

  /** Changes one partition, or all. Returns those that needed the change. */
  change(change: OutboxChangeSource, partition?: Partition): Promise<ReadonlyArray<Partition>> {
    return changeOutbox(this.#connection, {
      group: this.name,
      partition,
      change,
      deadlineMs: this.#timeoutMs,
    })
  }

  async #collect<Tag extends keyof OutboxAnswers, Result>(
    partition: Partition,
    question: Question<Tag>,
    decide: (answers: ReadonlyArray<OutboxAnswers[Tag]>) => Result | undefined,
  ): Promise<Result> {
    const [connection, group, query] = [this.#connection, this.name, randomUUID()]
    const voters = this.#group.rosters[partition]?.voters ?? []
    const answers = new Map<string, OutboxAnswers[Tag]>()
    const answerSchema: z.ZodType = ANSWER_SCHEMAS[question._tag]
    const schema = z.object({ query: z.literal(query), answer: answerSchema })
    // Without this fence, a faulty replica and a slow one could agree on a state that has passed.
    const { lastSeq } = await readStreamState(connection, streamName(group, partition))
    using _ = {
      [Symbol.dispose]: subscribeToStatusReports(connection, group, (subject, bytes) => {
        const voter = voters.find((name) => subject === statusReportSubject(group, name))
        const { data } = schema.safeParse(parseJson(bytes))
        if (voter !== undefined && data !== undefined) answers.set(voter, data.answer as OutboxAnswers[Tag]) // the schema has checked it
      }),
    }
    const request = encodeOutboxQuery({ query, partition, appliedMin: lastSeq, question })
    const startMs = performance.now()
    for (let resendMs = 0; ; await sleep(POLL_INTERVAL_MS)) {
      const waitedMs = performance.now() - startMs
      const mayDecide = this.#quorum === 1 || answers.size === voters.length || waitedMs >= GRACE_MS
      const result = mayDecide ? decide([...answers.values()]) : undefined
      if (result !== undefined) return result
      if (waitedMs >= Math.max(this.#timeoutMs, RESEND_INTERVAL_MS))
        throw new MessagingUnconfirmed(group, {
          silent: voters.filter((one) => !answers.has(one)),
          isAppended: false,
        })
      if (waitedMs < resendMs) continue
      connection.publish(statusRequestSubject(group), request)
      resendMs = waitedMs + RESEND_INTERVAL_MS
    }
  }
}

function parseJson(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(Buffer.from(bytes).toString())
  } catch {
    return undefined
  }
}
