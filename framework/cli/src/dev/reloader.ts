import { Failure, reasonOf } from "../failure.ts"
import { tell } from "../verb.ts"
import type { Folder } from "./folder.ts"
import type { Needs } from "./probe.ts"
import type { Replicas } from "./replicas.ts"
import { Sources } from "./sources.ts"

/**
 * File in the state folder with the last code that the replicas accepted. `CANDIDATE_MODULE` holds the code
 * to try next.
 */
export const ACCEPTED = "actors.mjs"
export const CANDIDATE = "candidate.mjs"
/** File that records the mode and number of replicas that the saved state belongs to. */
const SHAPE = "shape"

/**
 * Recompiles the actors module when it changes and restarts the replicas with it. Keeps the old code running
 * if the new code fails.
 */
export class Reloader {
  /** Why the last reload failed. Undefined while the running code matches the sources. */
  problem: string | undefined
  readonly #sources: Sources
  readonly #folder: Folder
  readonly #signal: AbortSignal
  #code = ""
  /**
   * The last code that failed to start on the replicas. Cached so that they are not stopped again for the
   * same code.
   */
  #refused: { readonly code: string; readonly cause: unknown } | undefined

  constructor(file: string, folder: Folder, signal: AbortSignal) {
    this.#sources = new Sources(file)
    this.#folder = folder
    this.#signal = signal
  }

  /** Compiles the module and returns its requirements. Call this before starting any process. */
  async prepare(): Promise<Needs> {
    await this.#compile()
    return this.#probe()
  }

  /** Starts the replicas with the code that `prepare()` compiled. */
  async start(replicas: Replicas, needs: Needs): Promise<void> {
    this.#checkShape(needs)
    const before = this.#folder.read(ACCEPTED)
    // run the old code first so that it takes a checkpoint; otherwise the new code would re-execute completed
    // calls
    if (before !== undefined && before !== this.#code)
      await replicas.run(ACCEPTED).catch((cause: unknown) => {
        this.#signal.throwIfAborted()
        tell(
          `The previous run's code failed to start, so the new code will re-execute the calls since the last checkpoint: ${reasonOf(cause)}`,
        )
      })
    await replicas.run(CANDIDATE)
    this.#folder.write(SHAPE, shapeOf(needs))
    this.#folder.write(ACCEPTED, this.#code)
  }

  /** Recompiles and restarts the replicas if a source file has changed. */
  async reload(replicas: Replicas): Promise<void> {
    if (!this.#sources.haveChanged) return
    try {
      await this.#compile()
      if (this.#code !== this.#folder.read(ACCEPTED)) await this.#replace(replicas)
      else if (this.problem !== undefined) tell("The sources match the running code again.")
      this.problem = undefined
    } catch (cause) {
      if (this.#signal.aborted || cause instanceof Failure) throw cause
      const problem = `Reload failed; the old code is still running: ${reasonOf(cause)}`
      if (problem !== this.problem) tell(problem)
      this.problem = problem
    }
  }

  async #replace(replicas: Replicas): Promise<void> {
    if (this.#code === this.#refused?.code) throw this.#refused.cause
    const startMs = performance.now()
    this.#checkShape(await this.#probe())
    await replicas.stop()
    tell("Reloading: the next call will run the new code.")
    try {
      await replicas.run(CANDIDATE)
    } catch (cause) {
      this.#refused = { code: this.#code, cause }
      await replicas.run(ACCEPTED).catch((again: unknown) => {
        const message = `the new code failed to start (${reasonOf(cause)}), and so did the old code (${reasonOf(again)}).`
        throw new Failure("failed", message, "fix the error, then run the same command again")
      })
      throw cause
    }
    this.#folder.write(ACCEPTED, this.#code)
    this.#refused = undefined
    tell(`Reloaded in ${((performance.now() - startMs) / 1000).toFixed(1)} s.`)
  }

  async #compile(): Promise<void> {
    this.#code = await this.#sources.compile(this.#folder.path(ACCEPTED))
  }

  async #probe(): Promise<Needs> {
    this.#folder.write(CANDIDATE, this.#code)
    const { probe } = await import("./probe.ts")
    return probe(this.#folder.path(CANDIDATE), this.#signal)
  }

  #checkShape(needs: Needs): void {
    const kept = this.#folder.read(SHAPE) ?? shapeOf(needs)
    if (kept !== shapeOf(needs))
      throw new Error(
        `the saved state is for ${kept}, but the classes need ${shapeOf(needs)}. Restart with --fresh to delete the state.`,
      )
  }
}

function shapeOf({ mode, replicas }: Needs): string {
  return `${mode} on ${replicas} replicas`
}
