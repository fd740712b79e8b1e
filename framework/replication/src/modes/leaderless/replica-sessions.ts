import type { ClientId, ReplicaId } from "@lockstep/core"
import type { BatchAttemptId, LeaderlessRequest } from "./request.ts"
import type { ActorRow } from "./row.ts"

/**
 * Approximate memory limit for all client sessions on this replica. The three constants below estimate the
 * memory used by one session, one batch attempt and one actor id. Stored command results are counted
 * separately, at their actual size.
 */
const BYTES_MAX = 128 * 1024 * 1024
const SESSION_BYTES = 1024
const ATTEMPT_BYTES = 256
const ACTOR_BYTES = 64

/**
 * The state that a replica keeps for one attempt by a client to execute a batch. The replica is either the
 * coordinator of the attempt or a witness. A witness is a replica that must accept the write before the
 * coordinator applies it.
 */
export type BatchAttemptState =
  /**
   * This replica has started to coordinate the batch. The batch is waiting for a read quorum, for the locks
   * on its actors, or for execution to finish.
   */
  | { readonly _tag: "Begun" }
  /**
   * The attempt is cancelled or closed at this replica. The replica will not execute the attempt's batch or
   * accept its write in the future.
   */
  | { readonly _tag: "Fenced" }
  /**
   * This replica has executed the batch as coordinator, but has not applied the changes. It first waits for a
   * witness (another replica that the client chose) to accept the write.
   */
  | { readonly _tag: "Proposed"; waive?: () => void }
  /**
   * This replica executed the batch as coordinator, but has not applied the changes. One of the witnesses
   * (other replicas chosen by the client) had to accept the write first, and none did so in time. This
   * replica keeps the changed rows. It applies the rows only if the client resends the request with an empty
   * list of witnesses.
   */
  | {
      readonly _tag: "Withheld"
      readonly rows: ReadonlyArray<ActorRow>
      readonly size: number
      readonly taken: AppliedBatchAttempt
    }
  | AppliedBatchAttempt

/**
 * A client's attempt to execute a batch, after this replica has applied the resulting changes to its store.
 * `ids` lists the changed actors.
 */
export interface AppliedBatchAttempt {
  readonly _tag: "Taken"
  readonly ids: ReadonlyArray<string>
  readonly outcomes: Uint8Array
  /** Replicas known to have the write on disk. */
  holders: ReadonlySet<ReplicaId>
  stage: "idle" | "writing" | "acknowledged"
}

interface Session {
  readonly name: string
  readonly attempts: Map<number, BatchAttemptState>
  /** Number of the client's latest probe. */
  probe: number
  open: ReadonlySet<number>
}

/**
 * Tracks each client's session at this replica, and the client's attempts to execute batches. The data is
 * kept in memory only, so a session can be evicted or lost in a restart.
 *
 * A session name is never reused. A session that still exists therefore lists every unfinished attempt that
 * this replica has received in that session.
 */
export class ReplicaSessions {
  readonly #incarnation: string
  /** Sessions by client, least recently probed first. */
  readonly #sessions = new Map<ClientId, Session>()
  #opened = 0
  #bytes = 0

  constructor(incarnation: string) {
    this.#incarnation = incarnation
  }

  get size(): number {
    return this.#sessions.size
  }

  /**
   * Handles a client's liveness probe. Opens or refreshes the client's session, and forgets the batch
   * attempts that the probe declares finished. Returns the session name.
   */
  handleProbe({ client, probe, open }: LeaderlessRequest<"Probe">): string {
    const session = this.#sessions.get(client) ?? this.#open()
    this.#sessions.delete(client)
    this.#sessions.set(client, session)
    if (probe > session.probe) Object.assign(session, { probe, open: new Set(open) })
    for (const [number, attempt] of session.attempts)
      if (isOver(session, number) && session.attempts.delete(number)) this.#bytes -= bytesOf(attempt)
    this.#evictOverLimit()
    return session.name
  }

  /**
   * Returns the stored state of a client's attempt to execute a batch. If no state is stored, returns the
   * reason:
   *
   * - `"stranger"`: this replica does not know the client's session.
   * - `"over"`: the client has reported that the attempt is finished.
   * - `"new"`: this replica has not seen the attempt before.
   */
  find({ client, session: name, attempt }: BatchAttemptId): BatchAttemptState | "new" | "over" | "stranger" {
    const session = this.#sessions.get(client)
    if (session?.name !== name) return "stranger"
    return session.attempts.get(attempt) ?? (isOver(session, attempt) ? "over" : "new")
  }

  set({ client, session: name, attempt: number }: BatchAttemptId, attempt: BatchAttemptState): void {
    const session = this.#sessions.get(client)
    if (session?.name !== name) return
    const before = session.attempts.get(number)
    session.attempts.set(number, attempt)
    this.#bytes += bytesOf(attempt) - (before === undefined ? 0 : bytesOf(before))
    this.#evictOverLimit()
  }

  #open(): Session {
    this.#bytes += SESSION_BYTES
    return { name: `${this.#incarnation}.${++this.#opened}`, attempts: new Map(), probe: 0, open: new Set() }
  }

  #evictOverLimit(): void {
    for (const [client, { attempts }] of this.#sessions) {
      if (this.#bytes <= BYTES_MAX) return
      this.#sessions.delete(client)
      this.#bytes -= [...attempts.values()].reduce((sum, attempt) => sum + bytesOf(attempt), SESSION_BYTES)
    }
  }
}

function isOver({ probe, open }: Session, attempt: number): boolean {
  return attempt < probe && !open.has(attempt)
}

function bytesOf(attempt: BatchAttemptState): number {
  if (attempt._tag === "Withheld") return attempt.size + bytesOf(attempt.taken)
  return (
    ATTEMPT_BYTES +
    (attempt._tag === "Taken" ? attempt.outcomes.length + attempt.ids.length * ACTOR_BYTES : 0)
  )
}
