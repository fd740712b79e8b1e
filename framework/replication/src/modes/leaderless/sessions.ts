import type { ClientId, ReplicaId } from "@lockstep/core"
import type { AttemptId, Question } from "./request.ts"
import type { ActorRow } from "./row.ts"

/** Bytes of all sessions, about; and what one of them, an attempt, and an actor of it take beside outcomes. */
const BYTES_MAX = 128 * 1024 * 1024
const SESSION_BYTES = 1024
const ATTEMPT_BYTES = 256
const ACTOR_BYTES = 64

/** What a replica knows of an attempt, as its coordinator or as a witness. */
export type Attempt =
  /** It waits for a read quorum, for its turn, or for its commands. */
  | { readonly _tag: "Begun" }
  /** It will not be executed or taken here. */
  | { readonly _tag: "Fenced" }
  /** It was executed here, and no witness is known to have taken it. */
  | { readonly _tag: "Proposed"; waive?: () => void }
  /** No witness has confirmed it in time. These rows are taken only if its caller waives the witnesses. */
  | {
      readonly _tag: "Withheld"
      readonly rows: ReadonlyArray<ActorRow>
      readonly size: number
      readonly taken: Taken
    }
  | Taken

/** What it did is in these actors. */
export interface Taken {
  readonly _tag: "Taken"
  readonly ids: ReadonlyArray<string>
  readonly outcomes: Uint8Array
  /** Who is known to have it on disk. */
  holders: ReadonlySet<ReplicaId>
  stage: "idle" | "writing" | "acknowledged"
}

interface Session {
  readonly name: string
  readonly attempts: Map<number, Attempt>
  /** The last one. */
  probe: number
  open: ReadonlySet<number>
}

/**
 * The attempts of each client, in memory only. A session that was forgotten, for want of room or by a restart, never comes back under its name: so whoever
 * finds no attempt in a session knows that there was none.
 */
export class Sessions {
  readonly #run: string
  /** The one that probed last stands last. */
  readonly #sessions = new Map<ClientId, Session>()
  #opened = 0
  #bytes = 0

  constructor(run: string) {
    this.#run = run
  }

  get size(): number {
    return this.#sessions.size
  }

  /** Forgets what is over. Yields the name of the client's session. */
  probed({ client, probe, open }: Question<"Probe">): string {
    const session = this.#sessions.get(client) ?? this.#open()
    this.#sessions.delete(client)
    this.#sessions.set(client, session)
    if (probe > session.probe) Object.assign(session, { probe, open: new Set(open) })
    for (const [number, attempt] of session.attempts)
      if (isOver(session, number) && session.attempts.delete(number)) this.#bytes -= bytesOf(attempt)
    this.#makeRoom()
    return session.name
  }

  /** `"over"`: its client does not want it any more. */
  find({ client, session: name, attempt }: AttemptId): Attempt | "new" | "over" | "stranger" {
    const session = this.#sessions.get(client)
    if (session?.name !== name) return "stranger"
    return session.attempts.get(attempt) ?? (isOver(session, attempt) ? "over" : "new")
  }

  set({ client, session: name, attempt: number }: AttemptId, attempt: Attempt): void {
    const session = this.#sessions.get(client)
    if (session?.name !== name) return
    const before = session.attempts.get(number)
    session.attempts.set(number, attempt)
    this.#bytes += bytesOf(attempt) - (before === undefined ? 0 : bytesOf(before))
    this.#makeRoom()
  }

  #open(): Session {
    this.#bytes += SESSION_BYTES
    return { name: `${this.#run}.${++this.#opened}`, attempts: new Map(), probe: 0, open: new Set() }
  }

  #makeRoom(): void {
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

function bytesOf(attempt: Attempt): number {
  if (attempt._tag === "Withheld") return attempt.size + bytesOf(attempt.taken)
  return (
    ATTEMPT_BYTES +
    (attempt._tag === "Taken" ? attempt.outcomes.length + attempt.ids.length * ACTOR_BYTES : 0)
  )
}
