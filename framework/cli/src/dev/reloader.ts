import { Failure, reasonOf } from "../failure.ts"
import { tell } from "../verb.ts"
import type { Folder } from "./folder.ts"
import type { Needs } from "./probe.ts"
import type { Replicas } from "./replicas.ts"
import { Sources } from "./sources.ts"

/** In the folder: the code that replicas have accepted last, and the code that they are to try. */
export const ACCEPTED = "actors.mjs"
export const CANDIDATE = "candidate.mjs"
/** What kind of group the state is of. */
const SHAPE = "shape"

/** Brings the code in a file to the replicas, and keeps from them what they cannot run. */
export class Reloader {
  /** Why the code that runs is not the code in the file. */
  problem: string | undefined
  readonly #sources: Sources
  readonly #folder: Folder
  readonly #signal: AbortSignal
  #code = ""
  /** By the replicas: they are not stopped for it again. */
  #refused: { readonly code: string; readonly cause: unknown } | undefined

  constructor(file: string, folder: Folder, signal: AbortSignal) {
    this.#sources = new Sources(file)
    this.#folder = folder
    this.#signal = signal
  }

  /** Before anything is started. */
  async prepare(): Promise<Needs> {
    await this.#compile()
    return this.#probe()
  }

  /** Starts what was prepared. */
  async start(replicas: Replicas, needs: Needs): Promise<void> {
    this.#checkShape(needs)
    const before = this.#folder.read(ACCEPTED)
    // the old code takes a checkpoint first, or the new one would execute again what has been answered
    if (before !== undefined && before !== this.#code)
      await replicas.run(ACCEPTED).catch((cause: unknown) => {
        this.#signal.throwIfAborted()
        tell(
          `The last run's code does not start, so the new code executes its last calls again: ${reasonOf(cause)}`,
        )
      })
    await replicas.run(CANDIDATE)
    this.#folder.write(SHAPE, shapeOf(needs))
    this.#folder.write(ACCEPTED, this.#code)
  }

  /** Where anything has changed. */
  async reload(replicas: Replicas): Promise<void> {
    if (!this.#sources.haveChanged) return
    try {
      await this.#compile()
      if (this.#code !== this.#folder.read(ACCEPTED)) await this.#replace(replicas)
      else if (this.problem !== undefined) tell("The code is again what runs.")
      this.problem = undefined
    } catch (cause) {
      if (this.#signal.aborted || cause instanceof Failure) throw cause
      const problem = `Not reloaded, the old code goes on: ${reasonOf(cause)}`
      if (problem !== this.problem) tell(problem)
      this.problem = problem
    }
  }

  async #replace(replicas: Replicas): Promise<void> {
    if (this.#code === this.#refused?.code) throw this.#refused.cause
    const startMs = performance.now()
    this.#checkShape(await this.#probe())
    await replicas.stop()
    tell("Reloading: the next call gets the new code.")
    try {
      await replicas.run(CANDIDATE)
    } catch (cause) {
      this.#refused = { code: this.#code, cause }
      await replicas.run(ACCEPTED).catch((again: unknown) => {
        const message = `neither the new code starts (${reasonOf(cause)}) nor the old (${reasonOf(again)}).`
        throw new Failure("failed", message, "correct it, and run the same command again")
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
      throw new Error(`the state is of ${kept}, and the classes need ${shapeOf(needs)}: that takes --fresh.`)
  }
}

function shapeOf({ mode, replicas }: Needs): string {
  return `${mode} on ${replicas} replicas`
}
