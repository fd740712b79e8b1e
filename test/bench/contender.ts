/** A system under test that keeps one counter per key. */
export interface Contender extends AsyncDisposable {
  readonly name: string
  /** Returns a function that increments this key's counter, and resolves with the new value. */
  counter(key: string): () => Promise<number>
}

/** The guarantees behind an acknowledgement, so that only similar setups are compared. */
export interface Guarantees {
  /** When an acknowledged write is fsynced. */
  readonly synced: "each write" | "every second" | "never"
  /** The number of copies that hold an acknowledged write. */
  readonly copies: number
  /** How many times an add is executed. */
  readonly executed: number
  /** Whether calls to one key are serialized, so that more callers only wait longer. */
  readonly takesTurns?: true
  /** Whether the client combines concurrent adds to a key into one. */
  readonly combines?: true
  /** Versions, connections and other details. */
  readonly about: string
}

/** An alternative to Lockstep, with its own servers and guarantees. */
export interface Peer extends Contender {
  readonly terms: Guarantees
}
