import { type GroupName, Malformed, type Partition, ReplicaId } from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import type { TransferReply, TransferRequest } from "@lockstep/replication"
import { Fragmenter } from "./fragmenter.ts"
import { checkpointTransferSenderOf, checkpointTransferSubject } from "./subjects.ts"
import {
  decodeCheckpointTransferMessage,
  encodeCheckpointTransferMessage,
  type CheckpointTransferMessage,
} from "./transfer.ts"

/**
 * Maximum size of a checkpoint transfer message after its fragments are reassembled. The limit protects
 * against a faulty peer that sends oversized messages. The largest valid message is a checkpoint manifest,
 * which lists the digests of the checkpoint's parts.
 */
const MESSAGE_BYTES_MAX = 16 * 1024 * 1024

interface CheckpointServer {
  read(peer: string, request: TransferRequest): Iterable<TransferReply>
}

/**
 * Transfers checkpoints between replicas over NATS. Serves this replica's checkpoints to its peers, and
 * requests checkpoints from the peers. If checkpoints are erasure-coded, a replica also requests its own
 * shard through this class.
 */
export class CheckpointTransfers {
  readonly #connection: Connection
  readonly #of: { readonly group: GroupName; readonly partition: Partition; readonly replica: ReplicaId }
  readonly #persister: CheckpointServer | undefined
  readonly #onAnswer: (from: ReplicaId, answer: TransferReply) => void
  readonly #fragmenter = new Fragmenter(MESSAGE_BYTES_MAX)
  readonly #stop: () => void

  constructor(
    connection: Connection,
    of: { readonly group: GroupName; readonly partition: Partition; readonly replica: ReplicaId },
    persister: CheckpointServer | undefined,
    onAnswer: (from: ReplicaId, answer: TransferReply) => void,
  ) {
    this.#connection = connection
    this.#of = of
    this.#persister = persister
    this.#onAnswer = onAnswer
    const subject = checkpointTransferSubject(of.group, of.partition, of.replica, "*")
    this.#stop = connection.subscribe(subject, (from, bytes) =>
      this.#receive(checkpointTransferSenderOf(from), bytes),
    )
  }

  ask(to: ReplicaId, request: TransferRequest): void {
    this.#send(to, { _tag: "Asks", request })
  }

  close(): void {
    this.#stop()
  }

  #receive(from: string, part: Uint8Array): void {
    const bytes = this.#fragmenter.reassemble(from, part)
    if (bytes === undefined) return
    try {
      const other = ReplicaId(from)
      const message = decodeCheckpointTransferMessage(bytes)
      if (message._tag === "Answers") this.#onAnswer(other, message.answer)
      else if (!this.#connection.isCongested)
        for (const answer of this.#persister?.read(other, message.request) ?? [])
          this.#send(other, { _tag: "Answers", answer })
    } catch (cause) {
      // Ignore malformed messages. A TypeError means an invalid sender name in the subject, which is
      // untrusted input.
      if (!(cause instanceof Malformed || cause instanceof TypeError)) throw cause
    }
  }

  #send(to: ReplicaId, message: CheckpointTransferMessage): void {
    const { group, partition, replica } = this.#of
    const subject = checkpointTransferSubject(group, partition, to, replica)
    for (const part of this.#fragmenter.split(
      encodeCheckpointTransferMessage(message),
      this.#connection.payloadBytesMax,
    ))
      this.#connection.publish(subject, part)
  }
}
