/** The bounds of a replica's buffers. The simulator also runs with tiny ones. */
export interface Limits {
  /** Batches that it coordinates at a time. */
  readonly jobsMax: number
  /** Replies that wait for a slow disk. */
  readonly syncsMax: number
  /** Hints for one owner: anti-entropy finds the rest. Also actors that it holds in the place of others. */
  readonly hintsMax: number
  /** Actors in one repair message. */
  readonly rowsMax: number
}

export const LIMITS: Limits = { jobsMax: 4096, syncsMax: 4096, hintsMax: 65_536, rowsMax: 512 }
