import { type ActorDefinition, usesMessaging } from "@lockstep/actor"
import type { ReplicaId } from "@lockstep/core"
import type { Incarnation } from "./term-entry.ts"
import type { TermTracker } from "./term-tracker.ts"

/** A feature whose records, messages or log entries not every replica process can use. */
type RecordFeature =
  | "deletion"
  | "errors"
  | "messaging"
  | "attempts"
  | "deltas"
  | "grants"
  | "unclean"
  | "splits"
  | "values"

/**
 * A process announces its features with these letters, after a `+` at the end of its incarnation id. Earlier
 * versions of Lockstep accept any id, and the id is in every acknowledgement and in the log's in-sync set.
 */
const LETTERS: Readonly<Record<RecordFeature, string>> = {
  deletion: "d",
  errors: "e",
  messaging: "m",
  attempts: "a",
  deltas: "c",
  grants: "g",
  unclean: "u",
  splits: "s",
  values: "v",
}

/** Returns the incarnation id of a process with these classes. `id` is the process's random id. */
export function incarnationIdOf(id: string, definitions: ReadonlyMap<string, ActorDefinition>): string {
  const { deletion, errors, messaging, attempts, deltas, grants, unclean, splits, values } = LETTERS
  return `${id}+${deletion}${errors}${usesMessaging(definitions) ? messaging + attempts : ""}${deltas}${grants}${unclean}${splits}${values}`
}

/** Tracks which features the other replicas have announced, so that a primary leaves none of them behind. */
export class PeerCapabilities {
  readonly #terms: TermTracker
  /** The latest known process of each replica, whether or not it still runs. */
  readonly #latest = new Map<ReplicaId, string>()
  #lacking: Partial<Record<RecordFeature, ReadonlyArray<ReplicaId>>> = {}

  constructor(terms: TermTracker) {
    this.#terms = terms
  }

  observe(replica: ReplicaId, incarnation: string): void {
    if (this.#latest.get(replica) === incarnation) return
    this.#latest.set(replica, incarnation)
    this.#lacking = {}
  }

  /** Call this when the log has changed the roster or the term's state. */
  observeLog(): void {
    for (const { replica, incarnation } of this.#terms.current.inSync)
      if (incarnation !== "") this.#latest.set(replica, incarnation)
    this.#lacking = {}
  }

  /**
   * Returns the members that lack a feature. A replica that has never been heard does not count. If it runs an
   * earlier version of Lockstep, it cannot decode the new records, and stays out of sync until it is upgraded.
   */
  lacking(feature: RecordFeature): ReadonlyArray<ReplicaId> {
    return (this.#lacking[feature] ??= this.#findLacking(feature))
  }

  #findLacking(feature: RecordFeature): ReadonlyArray<ReplicaId> {
    const { roster, current } = this.#terms
    const known = [...roster.voters, ...roster.standbys].flatMap((replica): Array<Incarnation> => {
      const incarnation = this.#latest.get(replica)
      return incarnation === undefined ? [] : [{ replica, incarnation }]
    })
    const lacking = [...current.inSync, ...known].filter((process) => !announces(process, feature))
    return [...new Set(lacking.map(({ replica }) => replica))].toSorted()
  }
}

function announces({ incarnation }: Incarnation, feature: RecordFeature): boolean {
  const start = incarnation.lastIndexOf("+")
  return start >= 0 && incarnation.includes(LETTERS[feature], start)
}
