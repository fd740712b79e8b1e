import { unexecutedOutcome } from "@lockstep/actor"
import {
  type GroupName,
  Malformed,
  partitionOf,
  type ReplicaId,
  invariant,
  bareOutcomeOf,
} from "@lockstep/core"
import type { PartitionAddress } from "./address.ts"
import { type MessageBatch, messagesOf } from "./batch.ts"
import { type Message, replyOf, type StepAddress, isLooping, bareMessageOf } from "./message.ts"
import { type Delivery, senderStepOf, withOwnArguments } from "./inbox.ts"
import { identify, stableIdOf } from "./stable-id.ts"
import type { Failure } from "./outbox-ports.ts"
import { TOO_MANY_HOPS } from "./dead-letters.ts"
import type { OutboxState } from "./outbox-state.ts"

// Replicas vote on the texts in this file, and store them. Change these texts only with `SEMANTICS_VERSION`.

/** A message that joins a longer queue may wait for long, so it is worth a copy of its arguments. */
const SHORT_INBOX_SIZE_MAX = 1000

/** Decides where a message goes: to the inbox, a channel, the held messages or the dead letters. */
export class MessageRouter {
  readonly #state: OutboxState

  constructor(state: OutboxState) {
    this.#state = state
  }

  /** Puts a message into the inbox or into a channel. Returns the number of its delivery, or 0 if it has none. */
  route(group: GroupName, sent: Message, timer = 0): number {
    const { routes, outbound, held, options, address } = this.#state
    // Under earlier rules, a class with `values` may send to one without.
    const message = group !== address.group || this.readsWireForm(sent) ? sent : bareMessageOf(sent)
    const link = routes.linkTo(group)
    const to = link && { group, partition: partitionOf(message, link) }
    if (to !== undefined && !this.#isLocal(to)) {
      if (!this.holdsMessagesTo(group)) outbound.push(to, message)
      else held.set(++this.#state.counter, withOwnArguments({ number: this.#state.counter, group, message }))
      return 0
    }
    const number = ++this.#state.counter
    const delivery = {
      number,
      id: `${options.logId}/${number}`,
      senderGroup: address.group,
      timer,
      message,
    }
    if (to !== undefined) return this.#enqueue(delivery) ? number : 0
    this.bury(delivery, { code: "Unlinked", detail: `group ${group} is no longer linked` })
    return 0
  }

  /** Sends an outcome to the step that waits for it. */
  reply(
    to: StepAddress,
    from: Pick<Message, "type" | "key" | "member" | "trace">,
    outcome: Uint8Array,
  ): void {
    const isExact = to.group === this.#state.address.group || this.#declaresValues(from.type)
    this.route(to.group, replyOf(to, from, isExact ? outcome : bareOutcomeOf(outcome)))
  }

  /** Whether a class of this group reads the wire form, under the rules of the current or next step. */
  readsWireForm({ type }: Pick<Message, "type">): boolean {
    return this.#state.rules.keepsValues || this.#declaresValues(type)
  }

  #declaresValues(type: string): boolean {
    return this.#state.definitions.get(type)?.values.isDeclared === true
  }

  /** Makes a dead letter of a compensation that has failed, or of a message without room. A retry sends the message to `group`. */
  buryUnsent(
    group: string,
    message: Message,
    of: { readonly token: string; readonly failure: Failure },
  ): void {
    const [number, senderGroup] = [++this.#state.counter, this.#state.address.group]
    this.bury({ number, id: `undo/${group}/${of.token}`, senderGroup, timer: 0, message }, of.failure)
  }

  /** Counts a voter's copy of a batch. The copy that completes a quorum delivers the messages. */
  receive(from: PartitionAddress, voter: ReplicaId, batch: MessageBatch): void {
    const { inbound, options, settings } = this.#state
    const rules = { quorum: options.quorum, windowBatches: settings.limits.windowBatches }
    if (!inbound.count({ from, voter, batch }, rules)) return
    const prefix = batch.hash.slice(0, 32)
    const messages = messagesOf(batch)
    if (messages.some(({ step }) => step !== undefined) && !this.#state.supportsWorkflows)
      throw new Malformed("workflows are not enabled")
    for (const [index, message] of messages.entries())
      this.accept({
        number: ++this.#state.counter,
        id: `${prefix}/${index}`,
        senderGroup: from.group,
        timer: 0,
        message,
      })
    inbound.moveCursor(from, batch)
  }

  /** Takes a message that another partition has routed. Its actor executes only in the partition that owns it. */
  accept(delivery: Delivery): void {
    if (this.#state.split.ownership?.isForeign(delivery.message) !== true) return void this.#enqueue(delivery)
    this.bury(delivery, {
      code: "Misrouted",
      detail: `group ${delivery.senderGroup} sent it to a partition that does not own the actor; link the groups again, and send a new message`,
    })
  }

  /** Makes a dead letter of a message. A request gets the failure as its reply instead. */
  bury(delivery: Delivery, failure: Failure): void {
    const { deadLetters, policy, nowMs } = this.#state
    const { message } = delivery
    const step = message.kind === "request" ? senderStepOf(delivery) : undefined
    if (step !== undefined) return this.reply(step, message, unexecutedOutcome(failure.code, failure.detail))
    if (!this.#state.rules.backlogDrains) return deadLetters.add(delivery, failure, nowMs)
    // A loop is never held, so its failures need a bound as well.
    const isUnbounded = isLooping(message) && policy.isStuck(message.type) && policy.mayShed(message.type)
    if (isUnbounded || deadLetters.exceedsBound(delivery, failure, this.#state.settings.limits))
      deadLetters.discard(delivery)
    else deadLetters.merge(delivery, failure, nowMs)
  }

  /** Whether a channel may join this partition with the other one. */
  isReachable({ group, partition }: PartitionAddress): boolean {
    return (
      partition < (this.#state.routes.linkTo(group)?.partitions ?? 0) && !this.#isLocal({ group, partition })
    )
  }

  /** A partition of the splitting group holds all its messages, because a child's could overtake the parent's. */
  holdsMessagesTo(group: GroupName): boolean {
    const { heldFor } = this.#state.split
    return heldFor === group || heldFor === this.#state.address.group
  }

  /** A group in which no chain of messages can end in an outside effect is spared the cost of stable ids. */
  needsStableId(message: Message): boolean {
    const { hasWorkflows, routes } = this.#state
    return (
      (hasWorkflows || routes.all.length > 1 || this.#mayHaveEffects(message)) &&
      this.#state.rules.hasStableIds
    )
  }

  /** Returns false if the message has become a dead letter instead. */
  #enqueue(arrived: Delivery): boolean {
    const { inbox, counter, settings } = this.#state
    const delivery =
      stableIdOf(arrived.message) !== undefined && this.#state.rules.hasStableIds
        ? identify(arrived, { hasEffects: this.#mayHaveEffects(arrived.message) })
        : arrived
    invariant(delivery.number === counter, "a delivery joins the inbox at its end, under a new number")
    const { hops } = settings.limits
    const isAllowed = delivery.message.hops < hops
    const isQueued = inbox.size >= SHORT_INBOX_SIZE_MAX
    if (isAllowed) inbox.set(delivery.number, isQueued ? withOwnArguments(delivery) : delivery)
    else
      this.bury(delivery, {
        code: TOO_MANY_HOPS,
        detail: `a chain of messages has reached the limit of ${hops} hops without a delay of 1 s`,
      })
    return isAllowed
  }

  /** False only for a state machine's command. The classes of other groups are unknown. */
  #mayHaveEffects({ type, member }: Message): boolean {
    const definition = this.#state.definitions.get(type)
    return (
      definition?.mode.traits.executes !== "all" || definition.members.get(member)?.workflow !== undefined
    )
  }

  #isLocal({ group, partition }: PartitionAddress): boolean {
    const { address } = this.#state
    return group === address.group && partition === address.partition
  }
}
