import { isDeletedRow, isTombstone, TombstoneIndex } from "./deletion.ts"
import { KeyIndex, type StoredRowIds } from "./key-index.ts"
import type { BucketKeys } from "./key-listing.ts"
import type { ResidentActor } from "./resident-actor.ts"
import { type ActorRowSource, EncodedActor } from "./row.ts"
import { actorRowId, parseActorRowId } from "./row-id.ts"

/**
 * Knows which actors of an `ActorTable` exist, and which have left a tombstone. Its answers do not depend on
 * which actors are in memory, or on how far a checkpoint has got.
 */
export class ActorDirectory {
  readonly #residents: ReadonlyMap<string, ReadonlyMap<string, ResidentActor>>
  readonly #tombstones = new TombstoneIndex()
  #keys: KeyIndex
  #evicted: ActorRowSource | undefined
  /** The position of the last checkpoint whose rows the key index finds by itself. -1 if it never finds any. */
  #storedSeq = -1

  constructor(residents: ReadonlyMap<string, ReadonlyMap<string, ResidentActor>>) {
    this.#residents = residents
    this.#keys = new KeyIndex(undefined, () => this.#unstoredIds())
  }

  get hasTombstones(): boolean {
    return this.#tombstones.size > 0
  }

  /** `stored` finds the rows of the last checkpoint. `evicted` is set if actors may be only there. */
  useCheckpoints(stored: StoredRowIds, evicted: ActorRowSource | undefined): void {
    this.#keys = new KeyIndex(stored, () => this.#unstoredIds(), evicted?.isCoveredBy)
    this.#evicted = evicted
    this.#storedSeq = 0
  }

  checkpointStored(seq: number): void {
    if (this.#storedSeq < 0) return
    this.#storedSeq = Math.max(this.#storedSeq, seq)
    this.#keys.reset()
  }

  created(type: string, key: string): void {
    if (!this.#keys.isBuilt && !this.hasTombstones) return
    const id = actorRowId(type, key)
    this.#tombstones.update(id, undefined)
    this.#keys.add(id)
  }

  /** `remains` is a tombstone or `DELETED_ROW`. */
  deleted(type: string, key: string, remains: Uint8Array): void {
    const id = actorRowId(type, key)
    this.#tombstones.update(id, remains)
    this.#keys.remove(id)
  }

  expiredTombstones(
    nowMs: number,
    countMax: number,
  ): ReadonlyArray<{ readonly type: string; readonly key: string }> {
    return this.#tombstones.expired(nowMs, countMax).flatMap((id) => parseActorRowId(id) ?? [])
  }

  *allTombstones(): Generator<{ readonly type: string; readonly key: string }> {
    for (const id of this.#tombstones.ids()) {
      const actor = parseActorRowId(id)
      if (actor !== undefined) yield actor
    }
  }

  keysOf(type: string): BucketKeys {
    const residents = this.#residents.get(type)
    return this.#keys.keysOf(type, (id, key) => {
      const resident = residents?.get(key)
      if (resident !== undefined) return remainsOf(resident) === undefined
      const isStored = this.#evicted?.has?.(type, key) ?? this.#evicted?.read(type, key) !== undefined
      return isStored && !this.#tombstones.has(id)
    })
  }

  *#unstoredIds(): Generator<string> {
    for (const [type, residents] of this.#residents)
      for (const { key, change, checkpointSeq } of residents.values())
        if (change !== "none" || checkpointSeq > this.#storedSeq) yield actorRowId(type, key)
  }
}

/** Returns a deleted actor's tombstone or `DELETED_ROW`. Returns undefined if the actor exists. */
export function remainsOf({ actor }: ResidentActor): Uint8Array | undefined {
  if (!(actor instanceof EncodedActor)) return undefined
  return isDeletedRow(actor.bytes) || isTombstone(actor.bytes) ? actor.bytes : undefined
}
