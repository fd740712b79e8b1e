import { ClassSizes } from "./class-sizes.ts"

/**
 * The memory of a message, a batch or a dead letter beyond its encoded size: its objects, its entries in the
 * indexes, and its row in a checkpoint. Replicas vote on refusals that follow from it, so it is a constant.
 */
export const ROW_OVERHEAD_BYTES = 768

/**
 * Where a message is. The partition can finish with those that are `waiting` by itself. Those that are `stuck`
 * need a receiver's acknowledgement, or an operator.
 */
type Place = "waiting" | "stuck"

/** The memory of the messages that a partition holds but has not finished with. */
export class Backlog extends ClassSizes {
  readonly stuck = new ClassSizes()
  /** The sizes without overhead, which version 3 of the execution rules limits. */
  readonly encoded = new ClassSizes()

  /** The size of the messages that wait to be executed in this partition. */
  get waitingBytes(): number {
    return this.bytes - this.stuck.bytes
  }

  /** Counts a row. `sign` is -1 if the row has left. */
  count(place: Place, type: string, encodedBytes: number, sign: number): void {
    this.encoded.add(type, sign * encodedBytes)
    this.reserve(place, type, sign * (encodedBytes + ROW_OVERHEAD_BYTES))
  }

  /** Counts memory that no row holds yet. */
  reserve(place: Place, type: string, bytes: number): void {
    this.add(type, bytes)
    if (place === "stuck") this.stuck.add(type, bytes)
  }
}
