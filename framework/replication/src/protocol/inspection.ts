import type { BucketKeys } from "@lockstep/actor"
import type { Entry, StoredBatchResult, Unsupported } from "@lockstep/core"
import type { CrdtDocument } from "../crdt/document.ts"

/** @internal A replica's actors, for reading between two log entries or steps. Reading runs no actor code. */
export interface StoredActors {
  /**
   * Returns an actor's row or CRDT document, or the reason why its state has no encoding. Throws if the stored
   * actor is damaged.
   */
  read(type: string, key: string): Uint8Array | CrdtDocument | Unsupported | undefined
  /** The result is valid until the next step. */
  keysOf(type: string): BucketKeys
  /** Returns at least the classes that have actors, also those that this build lacks. Defined by `stored`. */
  types?(): Iterable<string>
  /** Defined in modes that store each actor on only some replicas. */
  owns?(type: string, key: string): boolean
}

/** @internal Watches a state machine replica, to keep evidence of dissents. It never throws or changes state. */
export interface ExecutionWitness {
  /** Called before the replica looks at an entry, which may be a repeated one. */
  entryArrives(entry: Entry): void
  answered(result: StoredBatchResult): void
}
