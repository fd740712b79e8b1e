import { ReplicaId, invariant } from "@lockstep/core"
import type { Connection, GroupDescriptor } from "@lockstep/nats"
import { Inquiry } from "../control/ask.ts"
import {
  DESCRIPTION,
  DESCRIPTION_UNCHANGED,
  descriptionDigestOf,
  type GroupPlace,
  OPERATOR_DESCRIPTION,
} from "../control/questions.ts"
import { until } from "../control/until.ts"
import { DescriptionAgreement, votersOf, type Electorate, electoratesOf } from "./agreement.ts"
import { writeQuorumOf } from "../description/declaration.ts"
import type { ClassDescription } from "../description/description.ts"

/** How long a reader waits for silent replicas if it has a description, and if it has none. */
const REPLY_WAIT_MS = 250
const FIRST_REPLY_WAIT_MS = 3000
/** How long a replica counts as running after its latest reply. */
const RUNNING_MS = 3000

/** Asks one group's replicas for their descriptions. The voters of one partition speak for the group, for as long as they agree. */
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
  /** Every replica that has been asked. */
  readonly #asked: Array<ReplicaId> = []
  readonly #inquiry: Inquiry<GroupPlace, { readonly known: string }, Uint8Array, void>
  /** The replicas that have replied to the latest request or have turned out to be absent. */
  readonly #replied = new Set<ReplicaId>()
  /** The partition whose voters are asked. The first is random, which spreads the readers over the pool. */
  #partition: number
  /** The voters that made the last decision. */
  #deciders = ""
  #isFirst = true
  #isChanged = true

  constructor(connection: Connection, group: GroupDescriptor) {
    this.#isOperator = isOperator(connection)
    this.group = group
    this.#partition = Math.floor(Math.random() * group.partitions)
    const question = this.#isOperator ? OPERATOR_DESCRIPTION : DESCRIPTION
    this.#inquiry = new Inquiry(
      question,
      { connection, group: group.group },
      {
        replicas: this.#asked,
        // The agreement keeps the descriptions, so the inquiry keeps none.
        validate: (bytes, replica) => this.#receive(ReplicaId(replica), bytes),
        onNoResponder: (replica) => this.#markAbsent(ReplicaId(replica)),
      },
    )
  }

  get classes(): ReadonlyArray<ClassDescription> {
    return this.#agreement.classes
  }

  /** Whether enough of one partition's voters for a command of some class have replied lately. */
  get isServing(): boolean {
    const running = Math.max(...this.group.rosters.map((roster) => this.#countRunning(roster)))
    return this.classes.some(({ mode }) => running >= writeQuorumOf(mode))
  }

  otherGroupOf(type: string): string | undefined {
    return this.#agreement.otherGroupOf(type, this.#electorate)
  }

  /** Asks the voters, and decides once enough have replied. Await one call before the next. */
  async refresh(): Promise<void> {
    const isFirst = this.#isFirst
    this.#isFirst = false
    this.#replied.clear()
    const [electorate, all] = [this.#electorate, electoratesOf(this.group)]
    this.#request(electorate.voters)
    await this.#awaitReplies([electorate], REPLY_WAIT_MS)
    const others = this.#isSettled(electorate)
      ? []
      : votersOf(this.group).filter((voter) => !electorate.voters.includes(voter))
    if (others.length > 0) {
      this.#request(others)
      await this.#awaitReplies(all, REPLY_WAIT_MS)
    }
    if (isFirst && this.#decide() !== undefined)
      await this.#awaitReplies(all, FIRST_REPLY_WAIT_MS - REPLY_WAIT_MS)
    this.#decide()
  }

  close(): void {
    this.#inquiry[Symbol.dispose]()
  }

  get #electorate(): Electorate {
    const electorate = electoratesOf(this.group)[this.#partition]
    invariant(electorate !== undefined, "a watched group keeps its partitions")
    return electorate
  }

  #isSettled(electorate: Electorate): boolean {
    return this.#agreement.isSettled(electorate, this.#replied)
  }

  #countRunning({ voters }: Pick<Electorate, "voters">): number {
    const sinceMs = performance.now() - RUNNING_MS
    return voters.filter((voter) => (this.#repliedMs.get(voter) ?? sinceMs) > sinceMs).length
  }

  async #awaitReplies(asked: ReadonlyArray<Electorate>, timeoutMs: number): Promise<void> {
    const isComplete = ({ voters }: Electorate): boolean => voters.every((voter) => this.#replied.has(voter))
    await until(() => asked.every(isComplete) || asked.some((one) => this.#isSettled(one)), { timeoutMs })
  }

  /** Turns to a partition whose voters agree, or else to one with more running voters. */
  #choosePartition(): void {
    const ranks = electoratesOf(this.group).map((one) =>
      this.#isSettled(one) ? Infinity : this.#countRunning(one),
    )
    const best = Math.max(...ranks)
    if (ranks[this.#partition] !== best) this.#partition = ranks.indexOf(best)
  }

  #decide(): string | undefined {
    if (!this.#isSettled(this.#electorate)) this.#choosePartition()
    const electorate = this.#electorate
    if (this.#isChanged || this.problem !== undefined || this.#deciders !== electorate.voters.join())
      this.problem = this.#agreement.decide(electorate)
    this.#deciders = electorate.voters.join()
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

  #markAbsent(replica: ReplicaId): void {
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
