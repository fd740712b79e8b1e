import { ApproximateLruCache, PAGE_BYTES, PAGE_TYPE, requireFreeStack } from "@lockstep/core"
import type { ActorDirectory } from "./actor-directory.ts"
import type { PageRows } from "./actor-pages.ts"
import type { ChangeTracker } from "./change-tracker.ts"
import { DELETED_ROW } from "./deletion.ts"
import { IN_MEMORY_ACTOR_OVERHEAD_BYTES } from "./eviction-queue.ts"
import { determinismGuard } from "./guard.ts"
import { PageSource } from "./page-source.ts"
import { ResidentActor } from "./resident-actor.ts"
import { type ActorRowSource, EncodedActor } from "./row.ts"

/** The pages of a state machine's partition. A written page is checkpointed and evicted like an actor. */
export class ResidentPages implements PageRows {
  /** Counts the bytes of all writes. Replicas agree on its growth. */
  writtenBytes = 0
  /** Counts the pages that checkpoints must store, a large one as several. Replicas agree on its growth. */
  changedCount = 0
  readonly #residents: Map<string, ResidentActor>
  readonly #directory: ActorDirectory
  readonly #source = new PageSource((key) => this.#find(key))
  #changes: ChangeTracker | undefined
  #disk:
    | { readonly rows: ActorRowSource; readonly cache: ApproximateLruCache<string, Uint8Array> }
    | undefined

  constructor(residents: Map<string, ResidentActor>, directory: ActorDirectory) {
    this.#residents = residents
    this.#directory = directory
  }

  /** With `eviction`, pages are read from the checkpoint, into a cache of a quarter of its size. */
  useCheckpoints(
    changes: ChangeTracker,
    eviction: { readonly rowSource: ActorRowSource; readonly bytesMax: number } | undefined,
  ): void {
    changes.addRemovedClass(PAGE_TYPE)
    this.#changes = changes
    this.#disk = eviction && {
      rows: eviction.rowSource,
      cache: new ApproximateLruCache(
        eviction.bytesMax / 4,
        ({ length }) => length + IN_MEMORY_ACTOR_OVERHEAD_BYTES,
      ),
    }
  }

  read(key: string): Uint8Array {
    return this.#source.read(key)
  }

  write(key: string, bytes: Uint8Array | undefined): void {
    const [page, touched] = [new EncodedActor(bytes ?? DELETED_ROW), this.#changes?.of(PAGE_TYPE)]
    this.writtenBytes += page.bytes.length
    if (bytes === undefined) this.#directory.deleted(PAGE_TYPE, key, DELETED_ROW)
    else this.#directory.created(PAGE_TYPE, key)
    if (touched === undefined && bytes === undefined) return void this.#residents.delete(key)
    const resident = this.#residents.get(key) ?? new ResidentActor(this.#residents, key, page)
    if (touched !== undefined && resident.change !== "touched") {
      this.#changes?.touch(touched, resident)
      this.#disk?.cache.delete(key)
      this.changedCount += Math.max(1, Math.round(page.bytes.length / PAGE_BYTES))
    }
    resident.actor = page
    this.#residents.set(resident.key, resident)
  }

  /** Throws the error of a page that could not be read, even if user code has caught it. */
  checkIntact(): void {
    if (this.#source.failure !== undefined) throw this.#source.failure.error
  }

  #find(key: string): Uint8Array | undefined {
    const [page, disk] = [this.#residents.get(key)?.actor, this.#disk]
    if (page instanceof EncodedActor) return page.bytes
    const cached = disk?.cache.get(key)
    if (disk === undefined || cached !== undefined) return cached
    requireFreeStack() // an overflow must not stop the store halfway
    const bytes = determinismGuard.suspended(() => disk.rows.read(PAGE_TYPE, key))
    if (bytes !== undefined) disk.cache.set(key, bytes)
    return bytes
  }
}
