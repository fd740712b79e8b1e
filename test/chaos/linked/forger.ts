import { encode, GroupName, Partition, ReplicaId } from "@lockstep/core"
import { append, type Connection, describeGroup, openConnection } from "@lockstep/nats"
import {
  encodeMessagingEntry,
  formatAddress,
  type MessagingEntry,
  type PartitionAddress,
} from "@lockstep/replication"
import { connectionOptionsOf } from "../../../framework/cli/src/keys/operator.ts"
import type { Manifest } from "../../../framework/cli/src/manifest/manifest.ts"
import {
  createBatch,
  type MessageBatch,
  messagesOf,
  readBatch,
} from "../../../framework/replication/src/outbox/batch.ts"
import {
  type ChannelPacket,
  decodeChannelPacket,
  encodeChannelPacket,
} from "../../../framework/replication/src/messaging/delivery/packet.ts"
import { ChannelTransport } from "../../../framework/runtime/src/transport/channel-transport.ts"
import { LIARS } from "./accounts.ts"

/** One partition, as its group's liar reaches it. In a group without a liar, it is only observed. */
interface Place {
  readonly address: PartitionAddress
  readonly connection: Connection
  readonly transport: ChannelTransport
  readonly epoch: number
}

/**
 * Makes the liars of linked groups lie about their channels, under their own keys and in collusion. For each true
 * batch, the sender's liar publishes a false copy and a false successor, and acknowledges the batch at once. The
 * receiver's liar appends both forgeries to its log, and claims to have committed the batch.
 */
export class Forger implements AsyncDisposable {
  /** The number of lies by kind. An entry counts once the log holds it. */
  readonly lies = { Copies: 0, Cursor: 0, Inbound: 0, Ack: 0, Tick: 0, Change: 0 }
  readonly #places = new Map<string, Place>()
  /** The highest batch number seen on each channel. */
  readonly #seen = new Map<string, number>()
  readonly #resources = new AsyncDisposableStack()

  static async start(manifest: Manifest, groups: ReadonlyArray<string>): Promise<Forger> {
    const forger = new Forger()
    for (const group of groups) await forger.#join(manifest, GroupName(group))
    for (const { transport } of forger.#places.values())
      for (const group of groups) transport.lookUpRosters(GroupName(group))
    return forger
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#resources.disposeAsync()
  }

  async #join(manifest: Manifest, group: GroupName): Promise<void> {
    const replica = ReplicaId(LIARS[group] ?? "r0")
    const login = connectionOptionsOf(manifest, `replica-${replica}`)
    const connection = this.#resources.use(await openConnection({ ...login, name: "forger" }))
    const descriptor = await describeGroup(connection, group)
    for (const [index, { epoch }] of descriptor.rosters.entries()) {
      const address = { group, partition: Partition(index) }
      const transport = new ChannelTransport(connection, descriptor, { ...address, replica }, (input) => {
        if (input._tag !== "Channel" || input.replica === LIARS[input.from.group]) return
        const packet = decodeChannelPacket(input.bytes)
        if (packet?._tag === "Copies")
          for (const bytes of packet.batches) this.#forge(input.from, address, readBatch(bytes))
      })
      this.#resources.defer(() => transport.close())
      this.#places.set(formatAddress(address), { address, connection, transport, epoch })
    }
  }

  #forge(from: PartitionAddress, to: PartitionAddress, batch: MessageBatch): void {
    const channel = `${formatAddress(from)} ${formatAddress(to)}`
    if (batch.number <= (this.#seen.get(channel) ?? 0)) return
    this.#seen.set(channel, batch.number)
    const { number, hash, timeUs, previous } = batch
    const messages = messagesOf(batch).map((one) =>
      Object.assign({}, one, { args: encode([1e6, "nobody", 1]) }),
    )
    const before = { number: number - 1, hash: previous, timeUs: timeUs - 1 }
    const batches = [before, batch].map((last) => createBatch(last, 0, messages).bytes)
    const [sender, receiver] = [from, to].map((one) =>
      one.group in LIARS ? this.#places.get(formatAddress(one)) : undefined,
    )
    if (sender !== undefined) {
      this.#publish(sender, to, { _tag: "Copies", epoch: sender.epoch, batches })
      void this.#append(sender, { _tag: "Ack", to, number })
    }
    if (receiver !== undefined) {
      this.#publish(receiver, from, {
        _tag: "Cursor",
        epoch: receiver.epoch,
        cursor: { number, hash, timeUs },
      })
      void this.#append(receiver, { _tag: "Inbound", from, batches })
    }
  }

  #publish({ transport }: Place, to: PartitionAddress, packet: ChannelPacket): void {
    transport.publish(to, encodeChannelPacket(packet))
    this.lies[packet._tag]++
  }

  async #append(
    { address, connection }: Place,
    entry: Exclude<MessagingEntry, { _tag: "Results" | "Bundle" }>,
  ): Promise<void> {
    const writer = { replica: ReplicaId(LIARS[address.group] ?? "") }
    const result = await append(connection, { ...address, writer }, encodeMessagingEntry(entry))
    if (result._tag === "Appended") this.lies[entry._tag]++
  }
}
