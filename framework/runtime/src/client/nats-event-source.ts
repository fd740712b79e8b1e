import {
  type ClientId,
  Forbidden,
  type MessageSigner,
  Partition,
  type ReplicaId,
  type Partitioning,
} from "@lockstep/core"
import {
  type Connection,
  extendGroup,
  type GroupDescriptor,
  logIdentityOf,
  LogUnavailable,
  messageSignerForLog,
  readRosterFromStreamMetadata,
} from "@lockstep/nats"
import {
  decodeEventReply,
  type KnownPartitions,
  statedCountOf,
  type SubscriberInput,
  type SubscriberOutput,
} from "@lockstep/replication"
import type { ReplicaContractPoller } from "./contract-watch.ts"
import { atEndOfTurn } from "../timing/event-loop-turn.ts"
import { RestoreDetector } from "./restore-detector.ts"
import { Fragmenter } from "../transport/fragmenter.ts"
import { allVotesSubject, eventPollSubject, voteSenderOf } from "../transport/subjects.ts"
import {
  type EventLink,
  type EventListener,
  type EventSource,
  OTHER_SUBSCRIPTIONS,
} from "../events/event-source.ts"
import { REPLY_BYTES_MAX } from "../events/replica-events.ts"

/** The signer of one partition's polls, and the detector of its log's restores. */
interface PolledLog {
  readonly signer: MessageSigner | undefined
  readonly restores: RestoreDetector
}

/** Carries the polls and replies of all subscriptions that one client has in one group. */
export class NatsEventSource implements EventSource {
  readonly client: ClientId
  readonly deadlineMs: number
  readonly #connection: Connection
  readonly #contracts: ReplicaContractPoller
  readonly #logs: Array<PolledLog> = []
  readonly #listeners = new Map<number, EventListener>()
  readonly #refreshing = new Set<Partition>()
  /** The group, with the latest known partitions and rosters. */
  #group: GroupDescriptor
  #isExpanding = false

  constructor(
    connection: Connection,
    group: GroupDescriptor,
    options: {
      readonly client: ClientId
      readonly deadlineMs: number
      readonly contracts: ReplicaContractPoller
    },
  ) {
    this.client = options.client
    this.deadlineMs = options.deadlineMs
    this.#connection = connection
    this.#group = group
    this.#contracts = options.contracts
    const fragments = new Fragmenter(REPLY_BYTES_MAX)
    // Both end when the client closes its connection.
    connection.onReconnect(() => this.#broadcast({ _tag: "Reconnected" }))
    connection.subscribe(allVotesSubject(group.group, this.client), (subject, part) => {
      const from = voteSenderOf(subject)
      const bytes = fragments.reassemble(from, part)
      const reply = bytes && decodeEventReply(bytes)
      if (reply === undefined) return
      const deliver = (): void => {
        const listener = this.#listeners.get(reply.subscription) ?? this.#listeners.get(OTHER_SUBSCRIPTIONS)
        listener?.handle({ _tag: "Reply", from, reply })
      }
      if (this.#contracts.admits(from)) deliver()
      else this.#contracts.defer(from, (isAdmitted) => isAdmitted && deliver())
    })
  }

  get known(): KnownPartitions {
    const { logIds, rosters, tags, splits } = this.#group
    return { logIds, rosters, tags, hasSplit: splits !== undefined }
  }

  votesFor(type: string, voters: ReadonlyArray<ReplicaId>): number {
    return this.#contracts.stated.votesFor(type, voters)
  }

  defer(task: () => void): void {
    atEndOfTurn(task)
  }

  open(subscription: number, listener: EventListener): EventLink {
    this.#listeners.set(subscription, listener)
    return {
      carryOut: (output) => this.#carryOut(output, listener),
      close: () => void this.#listeners.delete(subscription),
    }
  }

  #carryOut(output: SubscriberOutput, listener: EventListener): void {
    const { partition } = output
    const log = this.#logOf(partition)
    const error = this.#loginError ?? log.restores.error
    if (error !== undefined) return queueMicrotask(() => listener.end(error))
    if (output._tag === "Expand") return void this.#expand(output.stated)
    if (output._tag === "Refresh") {
      log.restores.check()
      this.#contracts.refresh(performance.now())
      return void this.#refreshRoster(partition)
    }
    const { replica, bytes } = output
    this.#contracts.use(partition)
    const subject = eventPollSubject(this.#group.group, partition, replica)
    this.#connection.publish(subject, log.signer?.signRequest(replica, bytes) ?? bytes)
  }

  #logOf(partition: Partition): PolledLog {
    const known = this.#logs[partition]
    if (known !== undefined) return known
    const identity = logIdentityOf(this.#group, partition)
    return (this.#logs[partition] = {
      signer: messageSignerForLog(this.#connection.key, identity),
      restores: new RestoreDetector(this.#connection, { ...identity, group: this.#group.group, partition }),
    })
  }

  get #loginError(): Forbidden | undefined {
    const { isRejected, refusal = "" } = this.#connection
    return isRejected
      ? new Forbidden(`the events of group ${this.#group.group}`, refusal.replace(/\.$/, ""), "")
      : undefined
  }

  async #refreshRoster(partition: Partition): Promise<void> {
    if (this.#refreshing.has(partition)) return
    this.#refreshing.add(partition)
    try {
      const roster = await readRosterFromStreamMetadata(this.#connection, { ...this.#group, partition })
      const { rosters } = this.#group
      if (roster.epoch > (rosters[partition]?.epoch ?? 0))
        this.#group = { ...this.#group, rosters: rosters.with(partition, roster) }
      this.#contracts.follow(partition, roster)
      this.#broadcast({ _tag: "Roster", partition, roster })
    } catch (cause) {
      this.#fail(cause)
    } finally {
      this.#refreshing.delete(partition)
    }
  }

  /** Reads the new logs themselves, because the count in the group's metadata rises later. */
  async #expand({ partitions, tags }: Partitioning): Promise<void> {
    if (this.#isExpanding || partitions <= (statedCountOf(this.known) ?? 0)) return
    this.#isExpanding = true
    try {
      const group = await extendGroup(
        this.#connection,
        this.#group,
        Math.max(partitions, this.#group.partitions),
      )
      this.#group = { ...group, ...(tags === true && { tags }) }
      for (const [index, roster] of group.rosters.entries()) this.#contracts.follow(Partition(index), roster)
      this.#broadcast({ _tag: "Expanded", known: this.known })
    } catch (cause) {
      this.#fail(cause)
    } finally {
      this.#isExpanding = false
    }
  }

  /** An unavailable log needs no handling, because the subscriber asks again. */
  #fail(cause: unknown): void {
    if (!(cause instanceof LogUnavailable))
      for (const listener of this.#listeners.values()) listener.end(cause)
  }

  #broadcast(input: SubscriberInput): void {
    for (const listener of this.#listeners.values()) listener.handle(input)
  }
}
