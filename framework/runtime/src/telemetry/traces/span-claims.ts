import type { DerivedSpan } from "./derived-span.ts"
import { spanIdOf } from "./traceparent.ts"

/** A replica waits this long for each voter before it. */
const TURN_MS = 2000
/** By default, the SDK exports a span within 5 s. Until then, the span would die with its process. */
const BUFFERED_MS = 6000
/** A replica that lags by more than this exports a span again. */
const REMEMBERED_MS = 60_000
const SWEEP_INTERVAL_MS = 250
const SPANS_MAX = 16_384
const NOTICE_IDS_MAX = 1024

interface SpanClaimsOptions {
  /** Returns the number of voters that come before this replica. */
  readonly rank: () => number
  readonly exportSpan: (span: DerivedSpan) => void
  /** Sends a notice to the other replicas of the partition. It may be lost. */
  readonly broadcast: (notice: string) => void
}

interface Claim {
  /** `claimed`: a peer's SDK holds the span. `own`: this replica's does. `exported`: it has left that SDK. */
  readonly state: "open" | "claimed" | "own" | "exported"
  readonly dueMs: number
  /** Kept while this replica may have to export it. */
  readonly span?: DerivedSpan | undefined
}

/**
 * Lets one replica of a state machine export each derived span, although all of them make it. The first voter exports
 * it at once, claims it, and confirms the claim if it lives long enough. Without both notices, the next one takes over.
 * A lost notice therefore repeats a span, and never loses one.
 */
export class SpanClaims {
  readonly #options: SpanClaimsOptions
  /** By span id, oldest first. */
  readonly #claims = new Map<string, Claim>()
  readonly #unsent = { claimed: new Array<string>(), exported: new Array<string>() }
  #waitMs = 0
  #timer: NodeJS.Timeout | undefined
  readonly #offered: Array<DerivedSpan> = []

  constructor(options: SpanClaimsOptions) {
    this.#options = options
  }

  /** Takes a span that this replica has made. The work follows the protocol's step. */
  offer(span: DerivedSpan): void {
    if (this.#offered.push(span) === 1) queueMicrotask(() => this.#takeOffered())
  }

  /** Takes a peer's notice: `claimed` or `exported`, and span ids. */
  receive(notice: string): void {
    const [state, ...ids] = notice.split(" ", 1 + NOTICE_IDS_MAX)
    for (const id of ids.filter(({ length }) => length === 16)) {
      const known = this.#claims.get(id)
      if (state === "exported") this.#set(id, state, REMEMBERED_MS)
      else if (state === "claimed" && known?.state !== "own" && known?.state !== "exported")
        this.#awaitConfirmation(id, known?.span)
    }
  }

  /** Exports the spans that nobody has claimed. The SDK's shutdown follows, so this also confirms the own claims. */
  close(): void {
    this.#takeOffered()
    for (const [id, { state, span }] of this.#claims) {
      if (state === "open" && span !== undefined) this.#options.exportSpan(span)
      if (state === "open" || state === "own") this.#unsent.exported.push(id)
    }
    this.#claims.clear()
    this.#sweep()
  }

  #takeOffered(): void {
    if (this.#offered.length > 0) this.#waitMs = this.#options.rank() * TURN_MS
    for (const span of this.#offered.splice(0)) {
      const id = spanIdOf(span.trace)
      const state = this.#claims.get(id)?.state
      if (state === "claimed") this.#awaitConfirmation(id, span)
      else if (state !== undefined) continue
      else if (this.#waitMs === 0) this.#export(id, span)
      else this.#set(id, "open", this.#waitMs, span)
    }
    this.#notify()
  }

  #awaitConfirmation(id: string, span: DerivedSpan | undefined): void {
    this.#set(id, "claimed", BUFFERED_MS + TURN_MS + this.#waitMs, span)
  }

  #export(id: string, span: DerivedSpan): void {
    this.#options.exportSpan(span)
    this.#unsent.claimed.push(id)
    this.#set(id, "own", BUFFERED_MS)
  }

  #set(id: string, state: Claim["state"], afterMs: number, span?: DerivedSpan): void {
    this.#claims.set(id, { state, dueMs: performance.now() + afterMs, span })
    this.#timer ??= setInterval(() => this.#sweep(), SWEEP_INTERVAL_MS).unref()
    if (this.#claims.size <= SPANS_MAX) return
    for (const [oldest, claim] of this.#claims) {
      if (this.#claims.size <= SPANS_MAX - NOTICE_IDS_MAX) return
      this.#claims.delete(oldest)
      if (claim.state === "own") this.#unsent.exported.push(oldest)
    }
  }

  #sweep(): void {
    const nowMs = performance.now()
    for (const [id, { state, dueMs, span }] of this.#claims) {
      if (dueMs > nowMs) continue
      if (span !== undefined) this.#export(id, span)
      else if (state !== "own") this.#claims.delete(id)
      else {
        this.#unsent.exported.push(id)
        this.#set(id, "exported", REMEMBERED_MS)
      }
    }
    this.#notify()
    if (this.#claims.size > 0) return
    clearInterval(this.#timer)
    this.#timer = undefined
  }

  #notify(): void {
    for (const [state, ids] of Object.entries(this.#unsent))
      while (ids.length > 0) this.#options.broadcast([state, ...ids.splice(0, NOTICE_IDS_MAX)].join(" "))
  }
}
