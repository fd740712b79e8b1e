import { digest, encode, type ReplicaId } from "@lockstep/core"
import {
  CHANNEL_START,
  type ChannelPacket,
  type ChannelPosition,
  createBatch,
  encodeChannelPacket,
  encodeMessagingEntry,
  type EventReply,
  type MessageBatch,
  type MessagingEntry,
} from "@lockstep/replication"
import { Random } from "../../../scheduler/random.ts"
import type { LyingReplica } from "../scenario.ts"
import { EVENT_PREFIX, FORGED_TOKEN } from "../../../workloads/accounts.ts"
import { type ChannelEnd, channelBetween } from "./channel-end.ts"
import { type ChannelMonitor, FAR_AHEAD_NUMBER } from "./channel-monitor.ts"
import type { ChannelNetwork } from "./channel-network.ts"
import type { ChannelLie } from "./scenario.ts"
import { ACCOUNTS, isHostedAt } from "./workload.ts"

const PAUSE_MEAN_MS = 150

/** Once the faults have ended, liars only need to show that they cannot stop delivery. */
const HEALED_PAUSE_MEAN_MS = 1500

/**
 * The Byzantine replicas of one partition, which collude. They know the state of every partition, and keep
 * lying after they have been removed from the roster.
 */
export class ChannelLiars {
  /** Set to false when the log is expected to be idle. */
  mayAppend = true
  readonly #own: ChannelEnd
  readonly #network: ChannelNetwork
  readonly #monitor: ChannelMonitor
  readonly #random: Random

  constructor(own: ChannelEnd, network: ChannelNetwork, monitor: ChannelMonitor) {
    this.#own = own
    this.#network = network
    this.#monitor = monitor
    this.#random = new Random(`channel lies ${own.world.scenario.seed}`)
  }

  start(): void {
    const { world } = this.#own
    const { liars, channelLies } = world.scenario
    if (liars.length === 0 || channelLies.length === 0) return
    for (const lie of channelLies) world.count(`liar: ${lie}`)
    this.#lieLater()
  }

  /** Whether the replica with this index withholds its next packet or messaging entry. */
  withholds(index: number): boolean {
    const { liars, channelLies } = this.#own.world.scenario
    const liar = liars.find(({ replica }) => replica === index)
    if (liar === undefined || !channelLies.includes("silence") || !this.#isLying(liar)) return false
    return this.#random.chance(liar.rate)
  }

  /** Returns the reply that the replica with this index gives a subscriber, which may still trust a predecessor. */
  distortEvents(index: number, reply: EventReply): EventReply {
    const { liars, channelLies } = this.#own.world.scenario
    const liar = liars.find(({ replica, heirOf }) => replica === index && heirOf === undefined)
    if (liar === undefined || !channelLies.includes("forged-events") || !this.#isLying(liar)) return reply
    if (reply._tag !== "Batches") return reply
    if (this.#random.chance(0.1))
      return { ...reply, position: { ...reply.position, number: FAR_AHEAD_NUMBER }, batches: [] }
    const altered = reply.batches.map((bytes) =>
      Buffer.from(bytes).toString("latin1").replace(EVENT_PREFIX, FORGED_TOKEN),
    )
    return { ...reply, batches: altered.map((text) => Buffer.from(text, "latin1")) }
  }

  #lieLater(): void {
    const { schedule, scenario, healedAtMs } = this.#own.world
    const pauseMs = this.#random.exponential(healedAtMs > 0 ? HEALED_PAUSE_MEAN_MS : PAUSE_MEAN_MS)
    schedule.after(pauseMs, "the liars lie", () => {
      const other = this.#random.pick(this.#network.ends.filter((end) => end !== this.#own))
      const lie = this.#random.pick(scenario.channelLies)
      this.#lieAsSender(lie, other)
      this.#lieAsReceiver(lie, other)
      this.#lieLater()
    })
  }

  #lieAsSender(lie: ChannelLie, to: ChannelEnd): void {
    const [own, random] = [this.#own, this.#random]
    const copy = (batchFor: () => MessageBatch | undefined): void =>
      this.#publish(to, (epoch) => ({ _tag: "Copies", epoch, batches: bytesOf(batchFor()) }))
    switch (lie) {
      case "forged-copy":
        return copy(() => forgeBatch(own, to))
      case "equivocated-copy":
        return copy(() => forgeBatch(own, to, { amount: random.integer(1, 3) }))
      case "replayed-copy":
        return copy(() => this.#pickGenuine(own, to))
      case "far-ahead-copy":
        return copy(() => forgeBatch(own, to, { number: FAR_AHEAD_NUMBER }))
      case "garbage-packet":
        return this.#publish(to, () => ({
          _tag: "Copies",
          epoch: random.bits(),
          batches: [encode(random.bits())],
        }))
      case "early-ack": {
        const last = channelBetween(own, to)?.last.number ?? 0
        return this.#append({ _tag: "Ack", to: to.address, number: last + random.pick([0, 0, 1]) })
      }
      case "false-tick":
        return this.#append({ _tag: "Tick" })
      default:
    }
  }

  #lieAsReceiver(lie: ChannelLie, from: ChannelEnd): void {
    const [own, random] = [this.#own, this.#random]
    const claim = (change: Partial<ChannelPosition>): void => {
      const { number, hash, timeUs } = { ...(channelBetween(from, own)?.last ?? CHANNEL_START), ...change }
      this.#publish(from, (epoch) => ({ _tag: "Cursor", epoch, cursor: { number, hash, timeUs } }))
    }
    const append = (batch: MessageBatch | undefined): void =>
      this.#append({ _tag: "Inbound", from: from.address, batches: bytesOf(batch) })
    switch (lie) {
      case "early-cursor":
        return claim({})
      case "forged-cursor":
        return claim(random.chance(0.5) ? { hash: digest("forged") } : { number: FAR_AHEAD_NUMBER })
      case "forged-inbound":
        return append(forgeBatch(from, own))
      case "untimely-inbound": {
        const channel = channelBetween(from, own)
        return append(
          channel?.batch(channel.cursor.number + random.pick([1, 1, 2])) ?? this.#pickGenuine(from, own),
        )
      }
      case "far-ahead-inbound":
        return append(forgeBatch(from, own, { number: FAR_AHEAD_NUMBER }))
      case "false-change": {
        const revision = (own.view()?.outbox.settings.revision ?? 0) + 1
        return this.#append({ _tag: "Change", revision, id: "forged", change: { _tag: "Link", links: [] } })
      }
      default:
    }
  }

  #pickGenuine(from: ChannelEnd, to: ChannelEnd): MessageBatch | undefined {
    const batches = this.#monitor.publishedBetween(from, to)
    return batches.length === 0 ? undefined : this.#random.pick(batches)
  }

  #publish(to: ChannelEnd, packetFor: (epoch: number) => ChannelPacket): void {
    const own = this.#own
    const { epoch } = own.world.operator.stated
    for (const name of this.#namesOf((liar) => this.#isLying(liar) && !this.#isTrustedWithPredecessor(liar)))
      this.#network.publish(own, name, to, () => encodeChannelPacket(packetFor(epoch)))
  }

  #append(entry: MessagingEntry): void {
    if (!this.mayAppend) return
    const bytes = encodeMessagingEntry(entry)
    for (const name of this.#namesOf((liar) => this.#isLying(liar)))
      this.#own.world.log.append(name, `replica.${name}`, bytes)
  }

  #namesOf(isIncluded: (liar: LyingReplica) => boolean): ReadonlyArray<ReplicaId> {
    const { scenario, replicas } = this.#own.world
    const included = scenario.liars.filter(isIncluded).flatMap(({ replica }) => replicas[replica] ?? [])
    return included.filter(({ isUp }) => isUp).map(({ replica }) => replica)
  }

  /** An heir lies only once the log has removed its predecessor. */
  #isLying({ heirOf }: LyingReplica): boolean {
    const { scenario, healedAtMs, operator } = this.#own.world
    if (scenario.liarsReform && healedAtMs > 0) return false
    return heirOf === undefined || operator.stated.epoch > this.#own.world.genesis.epoch
  }

  /** Whether another partition may still count both an heir and its predecessor, which would be more than f liars. */
  #isTrustedWithPredecessor({ heirOf }: LyingReplica): boolean {
    if (heirOf === undefined) return false
    const { world, address } = this.#own
    const believed = this.#network.ends.flatMap(({ believedRosters }) =>
      [...believedRosters].flatMap(([key, all]) =>
        key.endsWith(address.group) ? (all[address.partition] ?? []) : [],
      ),
    )
    return [world.operator.copy, ...believed].some(({ epoch }) => epoch === world.genesis.epoch)
  }
}

/** Returns a payment that nobody has made, in a batch that continues the receiver's cursor. */
function forgeBatch(
  from: ChannelEnd,
  to: ChannelEnd,
  { amount = 100, number }: { readonly amount?: number; readonly number?: number } = {},
): MessageBatch | undefined {
  const [sender, receiver] = [from, to].map(({ world }) =>
    ACCOUNTS.find((one) => isHostedAt(one, world.scenario.place)),
  )
  const cursor = to.view()?.outbox.inbound.cursorOf(from.address)
  if (sender === undefined || receiver === undefined || cursor === undefined) return undefined
  const ends = { senderType: sender.type, senderKey: sender.key, type: receiver.type, key: receiver.key }
  const call = { member: "credit", args: encode([FORGED_TOKEN, amount, [], ""]) }
  const before = number === undefined ? cursor : { ...cursor, number: number - 1 }
  return createBatch(before, 0, [{ kind: "message", ...ends, ...call, trace: "", hops: 0, missed: 0 }])
}

function bytesOf(batch: MessageBatch | undefined): ReadonlyArray<Uint8Array> {
  return batch === undefined ? [] : [batch.bytes]
}
