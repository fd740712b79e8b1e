import { ReplicaId } from "@lockstep/core"
import { type Connection, type GroupDescriptor, openRequestSender, type RequestSender } from "@lockstep/nats"
import { Inquiry } from "../control/ask.ts"
import {
  DESCRIPTION,
  DESCRIPTION_UNCHANGED,
  descriptionDigestOf,
  type GroupPlace,
  OPERATOR_DESCRIPTION,
} from "../control/questions.ts"
import { until } from "../control/until.ts"
import { replicaContractRequestSubject } from "../transport/subjects.ts"
import { DescriptionAgreement, votersOf } from "./agreement.ts"
import { writeQuorumOf } from "../description/declaration.ts"
import type { ClassDescription } from "../description/description.ts"

/** How long a reader waits for silent replicas if it has a description, and if it has none. */
const REPLY_WAIT_MS = 250
const FIRST_REPLY_WAIT_MS = 3000
/** How long a replica counts as running after its latest reply. */
const RUNNING_MS = 3000

/**
 * Asks one group's replicas for their descriptions. A replica of an earlier version of Lockstep gives its
 * contract instead.
 */
export class GroupWatch {
  /** The group's configuration, as last read from the log. */
  group: GroupDescriptor
  /** Why the group has no classes. */
  problem: string | undefined = "its replicas have not been asked yet"
  readonly #isOperator: boolean
  readonly #agreement = new DescriptionAgreement()
  readonly #digests = new Map<ReplicaId, string>()
  /** The time of each running replica's latest reply. */
  readonly #repliedMs = new Map<ReplicaId, number>()
  /** Every replica that has been asked. A request's token is its index here. */
  readonly #asked: Array<ReplicaId> = []
  readonly #inquiry: Inquiry<GroupPlace, { readonly known: string }, Uint8Array, void>
  readonly #contracts: RequestSender
  /** The replicas that have replied to the latest request or have turned out to be absent. */
  readonly #replied = new Set<ReplicaId>()
  #isFirst = true
  #isChanged = true

  constructor(connection: Connection, group: GroupDescriptor) {
    this.#isOperator = isOperator(connection)
    this.group = group
    this.#contracts = openRequestSender(connection, (token) => this.#markAbsent(this.#asked[token]))
    const question = this.#isOperator ? OPERATOR_DESCRIPTION : DESCRIPTION
    this.#inquiry = new Inquiry(
      question,
      { connection, group: group.group },
      {
        replicas: this.#asked,
        // The agreement keeps the descriptions, so the inquiry keeps none.
        validate: (bytes, replica) => this.#receive(ReplicaId(replica), bytes),
        onNoResponder: (name) => {
          const replica = ReplicaId(name)
          const subject = replicaContractRequestSubject(group.group, replica)
          this.#contracts.send(subject, Buffer.from(this.#inquiry.id), this.#asked.indexOf(replica))
        },
      },
    )
  }

  get classes(): ReadonlyArray<ClassDescription> {
    return this.#agreement.classes
  }

  /** Whether enough replicas for a command of some class have replied lately. */
  get isServing(): boolean {
    const sinceMs = performance.now() - RUNNING_MS
    const running = votersOf(this.group).filter((voter) => (this.#repliedMs.get(voter) ?? sinceMs) > sinceMs)
    return this.classes.some(({ mode }) => running.length >= writeQuorumOf(mode))
  }

  otherGroupOf(type: string): string | undefined {
    return this.#agreement.otherGroupOf(type, this.group)
  }

  /** Asks every voter, and decides once enough have replied. Await one call before the next. */
  async refresh(): Promise<void> {
    const voters = votersOf(this.group)
    const isFirst = this.#isFirst
    this.#isFirst = false
    this.#replied.clear()
    this.#request(voters)
    const isSettled = (): boolean =>
      voters.every((voter) => this.#replied.has(voter)) ||
      this.#agreement.isSettled(this.group, this.#replied)
    await until(isSettled, { timeoutMs: REPLY_WAIT_MS })
    if (isFirst && this.#decide() !== undefined)
      await until(isSettled, { timeoutMs: FIRST_REPLY_WAIT_MS - REPLY_WAIT_MS })
    this.#decide()
  }

  close(): void {
    this.#inquiry[Symbol.dispose]()
    this.#contracts.close()
  }

  #decide(): string | undefined {
    if (this.#isChanged || this.problem !== undefined) this.problem = this.#agreement.decide(this.group)
    this.#isChanged = false
    return this.problem
  }

  #request(voters: ReadonlyArray<ReplicaId>): void {
    for (const voter of voters) if (!this.#asked.includes(voter)) this.#asked.push(voter)
    if (this.#isOperator) {
      // One request goes to all replicas, so it names a description only if all have sent that one.
      const digests = [...new Set(this.#digests.values())]
      const isShared = digests.length === 1 && voters.every((voter) => this.#digests.has(voter))
      return this.#inquiry.send({ known: (isShared ? digests[0] : undefined) ?? "" })
    }
    for (const voter of voters) this.#inquiry.send({ known: this.#digests.get(voter) ?? "" }, [voter])
  }

  #receive(replica: ReplicaId, bytes: Uint8Array): void {
    const digest = DESCRIPTION_UNCHANGED.equals(bytes)
      ? this.#digests.get(replica)
      : descriptionDigestOf(bytes)
    if (digest === undefined) return
    if (digest !== this.#digests.get(replica)) {
      if (!this.#agreement.state(replica, bytes)) return
      this.#digests.set(replica, digest)
      this.#isChanged = true
    }
    this.#repliedMs.set(replica, performance.now())
    this.#replied.add(replica)
  }

  #markAbsent(replica: ReplicaId | undefined): void {
    if (replica === undefined) return
    this.#agreement.markAbsent(replica)
    this.#digests.delete(replica)
    this.#repliedMs.delete(replica)
    this.#isChanged = true
    this.#replied.add(replica)
  }
}

/** Whether the connection has the operator's key, which may ask for status reports but may not call. */
export function isOperator({ key }: Connection): boolean {
  return key?.issued?.holder === "operator"
}
