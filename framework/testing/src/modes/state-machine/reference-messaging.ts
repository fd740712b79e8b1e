import type { ActorDefinition } from "@lockstep/actor"
import {
  type Entry,
  type Envelope,
  GroupName,
  Partition,
  type Roster,
  rosterRejectionReason,
} from "@lockstep/core"
import { decodeMessagingEntry, type Delivery, TransactionalOutbox } from "@lockstep/replication"

export type DeliveryResult = Parameters<TransactionalOutbox["complete"]>[1]

/**
 * Tells the reference executor when the messages and timers of a single partition execute. It uses the
 * production outbox, which the simulation of linked groups checks, because a handler's id and random numbers
 * depend on the outbox's numbering.
 */
export class ReferenceMessaging {
  readonly outbox: TransactionalOutbox
  readonly #quorum: number
  readonly #handle: (delivery: Delivery, seq: number) => DeliveryResult
  #roster: Roster

  constructor(options: {
    readonly definitions: ReadonlyMap<string, ActorDefinition>
    readonly genesis: Roster
    readonly quorum: number
    readonly handle: (delivery: Delivery, seq: number) => DeliveryResult
  }) {
    const { definitions, quorum } = options
    const place = { group: GroupName("simulated"), partition: Partition(0), partitions: 1, logId: "log" }
    this.outbox = new TransactionalOutbox({ ...place, definitions, quorum })
    this.#quorum = quorum
    this.#roster = options.genesis
    this.#handle = options.handle
  }

  /** Calls `execute` for the entry's own work. At a batch or a voter's tick, timers run before it and messages after it. */
  apply({ seq, source }: Entry, envelope: Envelope | undefined, nowMs: number, execute: () => void): void {
    const { outbox } = this
    if (envelope?._tag === "Reconfiguration") {
      const context = { source, current: this.#roster, quorum: this.#quorum }
      if (rosterRejectionReason(envelope.roster, context) === undefined) this.#roster = envelope.roster
    }
    const isVoter = this.#roster.voters.some((voter) => source === `replica.${voter}`)
    if (envelope?._tag !== "Batch" && !(isVoter && decodeMessagingEntry(envelope) !== undefined))
      return execute()
    const { perEntry } = outbox.settings.limits
    outbox.begin(nowMs)
    outbox.fireTimers()
    if (outbox.timers.firing > 0) this.#run(Math.min(outbox.inboxSize, perEntry), seq)
    execute()
    this.#run(perEntry, seq)
    outbox.seal()
  }

  #run(countMax: number, seq: number): void {
    let count = 0
    for (const delivery of this.outbox.ready()) {
      if (count++ >= countMax) return
      this.outbox.complete(delivery, this.#handle(delivery, seq))
    }
  }
}
