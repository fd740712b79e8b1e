import { MinHeap } from "./min-heap.ts"
import type { RowTable } from "./row-store.ts"
import { isOpen, type Run, type Runs } from "./runs.ts"

/** The runs up to the token `after` have been checked against `deployment`. */
interface Progress {
  readonly deployment: string
  readonly after: string
}

const PREFIX = "review"
/** Sorts after every token. */
const END = "~"

/**
 * Passes once over the open runs after each deployment, in the order of their tokens. A deployment is a build in one
 * log, so a restore is one too. The progress is the key of a feature row, because earlier versions of Lockstep load
 * such a row and ignore it.
 */
export class RunReview {
  readonly #runs: Runs
  readonly #features: RowTable<string, boolean>
  readonly #deployment: () => string | undefined
  /** The tokens that the review has yet to reach. Not replicated. May hold a token twice, or one that has ended. */
  #ahead: { readonly deployment: string; readonly tokens: MinHeap<string> } | undefined

  constructor(runs: Runs, features: RowTable<string, boolean>, deployment: () => string | undefined) {
    this.#deployment = deployment
    this.#runs = runs
    this.#features = features
  }

  get isDue(): boolean {
    const deployment = this.#runs.openCount > 0 ? this.#deployment() : undefined
    return deployment !== undefined && this.#features.get(keyOf({ deployment, after: END })) === undefined
  }

  /** Call this before a run starts. A replica that restarts during the review finds that run among the rows. */
  noteStart(token: string): void {
    const deployment = this.#deployment()
    if (deployment === undefined) return
    if (this.#runs.openCount === 0) this.#save({ deployment, after: END })
    else this.#ahead?.tokens.push(token)
  }

  /** Returns the next run to check, and counts it as checked. Returns undefined once all are. */
  takeNext(): Run | undefined {
    const [deployment, stored] = [this.#deployment(), this.#progress]
    if (deployment === undefined) return undefined
    const after = stored?.deployment === deployment ? stored.after : ""
    if (this.#ahead?.deployment !== deployment) {
      this.#ahead = { deployment, tokens: new MinHeap((a, b) => a < b) }
      for (const run of this.#runs.unordered()) if (isOpen(run)) this.#ahead.tokens.push(run.token)
    }
    const { tokens } = this.#ahead
    for (let token = tokens.first; token !== undefined; token = tokens.first) {
      tokens.removeFirst()
      const run = this.#runs.get(token)
      if (token <= after || run === undefined || !isOpen(run)) continue
      this.#save({ deployment, after: token })
      return run
    }
    this.#save({ deployment, after: END })
    return undefined
  }

  get #progress(): Progress | undefined {
    for (const key of this.#features.keys()) {
      const [prefix, after = "", ...rest] = key.split(" ")
      if (prefix === PREFIX) return { deployment: rest.join(" "), after }
    }
    return undefined
  }

  #save(progress: Progress): void {
    if (progress.after === END) this.#ahead = undefined
    if (this.#features.get(keyOf(progress)) !== undefined) return
    const before = this.#progress
    if (before !== undefined) this.#features.delete(keyOf(before))
    this.#features.set(keyOf(progress), true)
  }
}

function keyOf({ deployment, after }: Progress): string {
  return `${PREFIX} ${after} ${deployment}`
}
