import { parseActorRowId } from "@lockstep/actor"
import { Malformed, PAGE_TYPE, parsePageKey } from "@lockstep/core"
import type { CheckpointChanges } from "@lockstep/replication"
import { checkPages, type PagedPartition } from "../checkers/pages.ts"

/** A replica must leave its store this much stack for a read, in words of eight bytes. */
const STORE_STACK = Array.from({ length: 4096 }, () => 0)

/** The pages on one simulated disk. Counts, damages and checks them. */
export class SimulatedPages {
  /** The violations in the first checkpoint that has had any. */
  faults: ReadonlyArray<string> = []
  /** The number of damaged pages that the replica has read. */
  damagedCount = 0
  readonly #partition: PagedPartition
  readonly #count: (kind: string) => void
  #mayDamage: (() => boolean) | undefined

  constructor(partition: PagedPartition, count: (kind: string) => void) {
    this.#partition = partition
    this.#count = count
  }

  /** Damages the next read that comes while the group can lose this disk. Returns a function that calls this off. */
  damageNextRead(isAllowed: () => boolean): () => void {
    this.#mayDamage = isAllowed
    return () => (this.#mayDamage = undefined)
  }

  /** Returns what the replica gets for a stored row. */
  read(id: string, bytes: Uint8Array): Uint8Array {
    if (treeOf(id) === undefined) return bytes
    try {
      Reflect.apply(Function.prototype, undefined, STORE_STACK)
    } catch {
      throw new Malformed("a page was read on a nearly full stack") // user code could catch an overflow
    }
    this.#count("page: read from disk")
    if (this.#mayDamage?.() !== true) return bytes
    this.#mayDamage = undefined
    this.damagedCount++
    this.#count("page: damaged under a running replica")
    return Uint8Array.from(bytes, (byte, at) => (at === bytes.length - 1 ? byte ^ 1 : byte))
  }

  stored({ seq, rows: changed }: CheckpointChanges, rows: ReadonlyMap<string, Uint8Array>): void {
    for (const [id, bytes] of changed) {
      const tree = bytes && treeOf(id)
      if (tree !== undefined) this.#count(`page: written for ${tree < 2 ? "idempotency keys" : "a table"}`)
    }
    if (this.faults.length === 0)
      this.faults = checkPages(rows, this.#partition).map((fault) => `at position ${seq}: ${fault}`)
  }
}

/** Returns undefined for a row that is no page. */
function treeOf(id: string): number | undefined {
  const row = parseActorRowId(id)
  return row?.type === PAGE_TYPE ? parsePageKey(row.key).tree : undefined
}
