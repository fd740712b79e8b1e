import type { RowTable } from "./row-store.ts"

/** A pause of a partition's channels that ends by itself, unless its owner renews it. */
export interface PauseLease {
  readonly owner: string
  readonly untilMs: number
}

const PREFIX = "pause"
/** A further lease is not granted. Its owner relies on the others, and must check the cursors in any case. */
const LEASES_MAX = 16
const DURATION_MS_MAX = 3_600_000

/**
 * The leases of one partition. Each is the key of a feature row, because earlier versions of Lockstep load such a row
 * and ignore it. The key names the log, so the lease of a backup has expired in a group that is restored from it.
 */
export class PauseLeases {
  readonly #features: RowTable<string, boolean>
  readonly #logId: string
  #parsed: ReadonlyArray<PauseLease & { readonly key: string }> | undefined

  constructor(features: RowTable<string, boolean>, logId: string) {
    this.#features = features
    this.#logId = logId
  }

  /** The leases that no step has ended yet, in the same order at every replica. */
  get all(): ReadonlyArray<PauseLease> {
    return this.#rows.filter(({ untilMs }) => untilMs > 0).map(({ owner, untilMs }) => ({ owner, untilMs }))
  }

  /** The time from which a step would end a lease. Infinity if there is none. */
  get dueMs(): number {
    return this.#rows.reduce((first, { untilMs }) => Math.min(first, untilMs), Infinity)
  }

  /** Call this when a feature row has changed. */
  invalidate(): void {
    this.#parsed = undefined
  }

  /** Begins or renews a lease. A duration of 0 ends it. */
  grant({ owner, durationMs }: { readonly owner: string; readonly durationMs: number }, nowMs: number): void {
    for (const row of this.#rows) if (row.owner === owner) this.#features.delete(row.key)
    if (durationMs === 0 || this.#rows.length >= LEASES_MAX) return
    this.#features.set(
      `${PREFIX} ${this.#logId} ${nowMs + Math.min(durationMs, DURATION_MS_MAX)} ${owner}`,
      true,
    )
  }

  expire(nowMs: number): void {
    for (const { key, untilMs } of this.#rows) if (untilMs <= nowMs) this.#features.delete(key)
  }

  get #rows(): ReadonlyArray<PauseLease & { readonly key: string }> {
    return (this.#parsed ??= [...this.#features.keys()].toSorted().flatMap((key) => {
      const [prefix, logId, untilMs, ...owner] = key.split(" ")
      return prefix === PREFIX
        ? { key, owner: owner.join(" "), untilMs: logId === this.#logId ? Number(untilMs) : 0 }
        : []
    }))
  }
}
