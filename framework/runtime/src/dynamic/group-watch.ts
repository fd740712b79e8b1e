import { randomBytes } from "node:crypto"
import { ClientId, type ReplicaId } from "@lockstep/core"
import { type Connection, type GroupDescriptor, openRequestSender, type RequestSender } from "@lockstep/nats"
import {
  DESCRIPTION_UNCHANGED,
  descriptionDigestOf,
  encodeDescriptionRequest,
} from "../description/description-requests.ts"
import {
  allVotesSubject,
  descriptionRequestSubject,
  replicaContractRequestSubject,
  statusRequestSubject,
  voteSenderOf,
} from "../transport/subjects.ts"
import { Fragmenter } from "../transport/fragmenter.ts"
import { DescriptionAgreement, votersOf } from "./agreement.ts"
import { writeQuorumOf } from "../description/declaration.ts"
import type { ClassDescription } from "../description/description.ts"

/** How long a reader waits for silent replicas if it has a description, and if it has none. */
const REPLY_WAIT_MS = 250
const FIRST_REPLY_WAIT_MS = 3000
/** How long a replica counts as running after its latest reply. */
const RUNNING_MS = 3000
const DESCRIPTION_BYTES_MAX = 16 * 1024 * 1024

/** Asks one group's replicas for their descriptions. A replica of an earlier release gives its contract instead. */
export class GroupWatch {
  /** The group's configuration, as last read from the log. */
  group: GroupDescriptor
  /** Why the group has no classes. */
  problem: string | undefined = "its replicas have not been asked yet"
  readonly #connection: Connection
  readonly #client = ClientId(`c${randomBytes(12).toString("hex")}`)
  readonly #agreement = new DescriptionAgreement()
  readonly #fragments = new Fragmenter(DESCRIPTION_BYTES_MAX)
  readonly #digests = new Map<ReplicaId, string>()
  /** The time of each running replica's latest reply. */
  readonly #repliedMs = new Map<ReplicaId, number>()
  /** Every replica that has been asked. A request's token is its index here. */
  readonly #asked: Array<ReplicaId> = []
  readonly #descriptions: RequestSender
  readonly #contracts: RequestSender
  readonly #unsubscribe: () => void
  /** The replicas that have replied to the latest request or have turned out to be absent. */
  readonly #replied = new Set<ReplicaId>()
  #onReply: (() => void) | undefined
  #isChanged = true

  constructor(connection: Connection, group: GroupDescriptor) {
    this.#connection = connection
    this.group = group
    this.#descriptions = openRequestSender(connection, (token) => {
      const replica = this.#asked[token]
      if (replica !== undefined)
        this.#contracts.send(
          replicaContractRequestSubject(group.group, replica),
          Buffer.from(this.#client),
          token,
        )
    })
    this.#contracts = openRequestSender(connection, (token) => this.#markAbsent(this.#asked[token]))
    this.#unsubscribe = connection.subscribe(allVotesSubject(group.group, this.#client), (subject, bytes) =>
      this.#receive(voteSenderOf(subject), bytes),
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

  /** Asks every voter, and decides once enough have replied. Await one call before the next. */
  async refresh(): Promise<void> {
    const voters = votersOf(this.group)
    const { promise, resolve } = Promise.withResolvers<void>()
    const isFirst = this.#onReply === undefined
    this.#replied.clear()
    this.#onReply = () => {
      const isComplete = voters.every((voter) => this.#replied.has(voter))
      if (isComplete || this.#agreement.isSettled(this.group, this.#replied)) resolve()
    }
    this.#request(voters)
    const timers = [
      setTimeout(() => (this.#decide() === undefined || !isFirst) && resolve(), REPLY_WAIT_MS),
      setTimeout(resolve, FIRST_REPLY_WAIT_MS),
    ]
    await promise
    for (const timer of timers) clearTimeout(timer)
    this.#decide()
  }

  close(): void {
    this.#unsubscribe()
    this.#descriptions.close()
    this.#contracts.close()
  }

  #decide(): string | undefined {
    if (this.#isChanged || this.problem !== undefined) this.problem = this.#agreement.decide(this.group)
    this.#isChanged = false
    return this.problem
  }

  #request(voters: ReadonlyArray<ReplicaId>): void {
    const { group } = this.group
    for (const voter of voters) if (!this.#asked.includes(voter)) this.#asked.push(voter)
    if (isOperator(this.#connection)) {
      // One request goes to all replicas, so it names a description only if all have sent that one.
      const digests = [...new Set(this.#digests.values())]
      const isShared = digests.length === 1 && voters.every((voter) => this.#digests.has(voter))
      return this.#connection.publish(
        statusRequestSubject(group),
        encodeDescriptionRequest(this.#client, isShared ? digests[0] : undefined),
      )
    }
    for (const voter of voters) {
      const request = encodeDescriptionRequest(this.#client, this.#digests.get(voter))
      this.#descriptions.send(descriptionRequestSubject(group, voter), request, this.#asked.indexOf(voter))
    }
  }

  #receive(from: string, part: Uint8Array): void {
    const replica = this.#asked.find((name) => name === from)
    const bytes = replica && this.#fragments.reassemble(replica, part)
    if (replica === undefined || bytes === undefined) return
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
    this.#onReply?.()
  }

  #markAbsent(replica: ReplicaId | undefined): void {
    if (replica === undefined) return
    this.#agreement.markAbsent(replica)
    this.#digests.delete(replica)
    this.#repliedMs.delete(replica)
    this.#isChanged = true
    this.#replied.add(replica)
    this.#onReply?.()
  }
}

/** Whether the connection has the operator's key, which may ask for status reports but may not call. */
export function isOperator({ key }: Connection): boolean {
  return key?.issued?.holder === "operator"
}
