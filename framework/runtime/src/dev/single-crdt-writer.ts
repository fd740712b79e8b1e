import { ReplicaId } from "@lockstep/core"
import { CrdtDocument, HybridClock, VersionVector, WriterId } from "@lockstep/replication/crdt"

/**
 * Applies CRDT operations to the stored state of actors, for the in-memory test client. That client is the
 * only writer, so no two commands are concurrent.
 */
export class SingleCrdtWriter {
  readonly name = WriterId(ReplicaId("r0"), "memory")
  readonly #seen = new VersionVector()
  readonly #clock = new HybridClock(this.name)

  /**
   * Applies encoded CRDT `operations` to an actor's encoded state (`row`), and returns the new encoded state.
   */
  apply(row: Uint8Array | undefined, operations: Uint8Array, wallMs: number): Uint8Array {
    const document = row === undefined ? CrdtDocument.empty() : CrdtDocument.decode(row)
    const dot = { writer: this.name, seq: this.#seen.last(this.name) + 1 }
    document.apply(operations, { dot, stamp: this.#clock.tick(Math.floor(wallMs)), after: this.#seen })
    this.#seen.advance(dot)
    return document.encode()
  }
}
