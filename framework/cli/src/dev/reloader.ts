import { createHash } from "node:crypto"
import { errorMessageOf, Failure } from "@lockstep/operator/text"
import type { Manifest } from "../manifest/manifest.ts"
import { printStderr } from "../subcommand.ts"
import type { EnvFiles } from "./environment.ts"
import type { DevStateFolder } from "./folder.ts"
import type { GroupRequirements } from "./probe.ts"
import { reportUnsetVariables } from "./project-manifest.ts"
import type { DevProgram, DevReplicas } from "./replicas.ts"
import { checkSavedState, recordSavedState } from "./saved-state.ts"
import { SourceBundler } from "./sources.ts"
import { linkGroups } from "@lockstep/operator"

/**
 * Name of the file in the state folder that holds the last bundle with which the replicas started
 * successfully. `CANDIDATE_BUNDLE_FILE` names the file with the bundle to try next.
 */
export const LAST_WORKING_BUNDLE_FILE = "actors.mjs"
export const CANDIDATE_BUNDLE_FILE = "candidate.mjs"

/**
 * Recompiles the actors module when it changes and restarts the replicas with it. Keeps the old code running
 * if the new code fails.
 */
export class Reloader {
  /** Why the last reload failed. Undefined while the running code matches the sources. */
  problem: string | undefined
  readonly #sources: SourceBundler
  readonly #envFiles: EnvFiles
  readonly #folder: DevStateFolder
  readonly #signal: AbortSignal
  /** The latest compiled code, and the environment that was read with it. */
  #code = ""
  #env: NodeJS.ProcessEnv = {}
  #runningEnv: NodeJS.ProcessEnv = {}

  constructor(file: string, envFiles: EnvFiles, folder: DevStateFolder, signal: AbortSignal) {
    this.#sources = new SourceBundler(file, envFiles.paths)
    this.#envFiles = envFiles
    this.#folder = folder
    this.#signal = signal
  }

  /** The code with which the replicas last started successfully. */
  get running(): DevProgram {
    return this.#programOf(LAST_WORKING_BUNDLE_FILE, this.#runningEnv)
  }

  /** Compiles the module and returns its requirements. Call this before starting any process. */
  async prepare(manifest?: Manifest): Promise<GroupRequirements> {
    await this.#compile()
    if (manifest !== undefined) reportUnsetVariables(manifest, this.#env)
    return this.#probe()
  }

  /** Starts the replicas with the code that `prepare()` compiled. */
  async start(replicas: DevReplicas, needs: GroupRequirements): Promise<void> {
    checkSavedState(this.#folder, needs)
    const before = this.#folder.read(LAST_WORKING_BUNDLE_FILE)
    // run the old code first so that it takes a checkpoint; otherwise the new code would re-execute completed
    // calls
    if (before !== undefined && before !== this.#code)
      await replicas
        .run({ ...this.#programOf(LAST_WORKING_BUNDLE_FILE, this.#env), isBrief: true })
        .catch((cause: unknown) => {
          this.#signal.throwIfAborted()
          printStderr(
            `Could not start the code of the previous lockstep dev run to take a checkpoint. The new code will therefore re-execute the calls made since the last checkpoint.${needs.classes.some(({ messaging }) => messaging) ? " If they now send other messages, channels stall until you restart with --fresh." : ""} Cause: ${errorMessageOf(cause)}`,
          )
        })
    await replicas.run(this.#programOf(CANDIDATE_BUNDLE_FILE, this.#env))
    this.#recordStart(needs)
    await linkDevGroups(replicas, needs, this.#signal)
  }

  /** Recompiles and restarts the replicas if a source file has changed. */
  async reload(replicas: DevReplicas): Promise<void> {
    if (!this.#sources.haveChanged) return
    try {
      await this.#compile()
      if (this.#code !== this.#folder.read(LAST_WORKING_BUNDLE_FILE)) await this.#replace(replicas)
      else if (this.problem !== undefined)
        printStderr("The source files match the running code again, so no reload is needed.")
      this.problem = undefined
    } catch (cause) {
      if (this.#signal.aborted || cause instanceof Failure) throw cause
      const problem = `Reload failed; the old code is still running: ${errorMessageOf(cause)}`
      if (problem !== this.problem) printStderr(problem)
      this.problem = problem
    }
  }

  async #replace(replicas: DevReplicas): Promise<void> {
    const startMs = performance.now()
    const needs = await this.#probe()
    checkSavedState(this.#folder, needs)
    await replicas.stop()
    printStderr("Reloading: the next call will run the new code.")
    this.problem = undefined // so that a repeated refusal is printed again
    try {
      await replicas.run(this.#programOf(CANDIDATE_BUNDLE_FILE, this.#env))
    } catch (cause) {
      await replicas.run(this.running).catch((rollbackError: unknown) => {
        const message = `the new code failed to start (${errorMessageOf(cause)}), and so did the old code (${errorMessageOf(rollbackError)}).`
        throw new Failure("failed", message, "fix the error, then run the same command again")
      })
      throw cause
    }
    this.#recordStart(needs)
    await linkDevGroups(replicas, needs, this.#signal)
    printStderr(`Reloaded in ${((performance.now() - startMs) / 1000).toFixed(1)} s.`)
  }

  async #compile(): Promise<void> {
    const code = await this.#sources.compile(this.#folder.path(LAST_WORKING_BUNDLE_FILE))
    const variables = this.#envFiles.read(process.env)
    this.#env = { ...variables, ...process.env, NODE_ENV: "development" }
    // With this comment, a changed variable counts as changed code.
    this.#code = `${code.trimEnd()}\n// Environment: ${digestOf(JSON.stringify(variables))}\n`
  }

  #recordStart(needs: GroupRequirements): void {
    recordSavedState(this.#folder, needs)
    this.#folder.write(LAST_WORKING_BUNDLE_FILE, this.#code)
    this.#runningEnv = this.#env
  }

  /** Names the build after the bundle, so that the replicas need not analyse the packages that it imports. */
  #programOf(module: string, env: NodeJS.ProcessEnv): DevProgram {
    return { module, env: { ...env, LOCKSTEP_BUILD: `dev-${digestOf(this.#folder.read(module) ?? "")}` } }
  }

  async #probe(): Promise<GroupRequirements> {
    this.#folder.write(CANDIDATE_BUNDLE_FILE, this.#code)
    const { loadGroupRequirements } = await import("./probe.ts")
    const module = this.#folder.path(CANDIDATE_BUNDLE_FILE)
    return loadGroupRequirements(module, this.#env, this.#signal).catch((cause: unknown) => {
      throw new Error(this.#sources.explain(errorMessageOf(cause)), { cause })
    })
  }
}

function digestOf(text: string): string {
  return createHash("sha256").update(text).digest("hex").slice(0, 16)
}

/**
 * Links all running groups that have a class with `messaging: true`, and updates the classes that the links list.
 * The new code runs already, so a failure is only reported.
 */
async function linkDevGroups(
  { servers, groups }: DevReplicas,
  needs: GroupRequirements,
  signal: AbortSignal,
): Promise<void> {
  const types = new Set(needs.classes.flatMap(({ type, messaging }) => (messaging === true ? type : [])))
  const names = groups.flatMap(({ group, classes }) => (classes.some((type) => types.has(type)) ? group : []))
  if (names.length < 2) return
  await linkGroups({ servers, groups: names }).catch((cause: unknown) => {
    signal.throwIfAborted()
    printStderr(
      `Could not link the groups ${names.join(", ")}, so messages between them may fail. Restart lockstep dev. Cause: ${errorMessageOf(cause)}`,
    )
  })
}
