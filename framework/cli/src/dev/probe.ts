// This module is also the entry point of its own worker thread. Import it only with `import()`, so that it
// stays a separate file in the bundle.
import { pathToFileURL } from "node:url"
import { parentPort, Worker, workerData } from "node:worker_threads"
import { type ActorClass, defineActor } from "@lockstep/actor"

/** The modes and number of replicas that a module's actor classes require. */
export interface GroupRequirements {
  /** The name, the kind of mode and the declared group of each class. */
  readonly classes: ReadonlyArray<{
    readonly type: string
    readonly mode: string
    readonly group?: string | undefined
    readonly messaging?: true
  }>
  readonly replicas: number
  /** Export names of the actor classes. */
  readonly exported: ReadonlyArray<string>
}

const LOAD_MS_MAX = 20_000

/**
 * Loads an actors module and returns its requirements. Uses a worker thread, because the module may throw,
 * exit or hang.
 */
export function loadGroupRequirementsInWorker(
  module: string,
  signal: AbortSignal,
): Promise<GroupRequirements> {
  const worker = new Worker(new URL(import.meta.url), { workerData: module, stdout: true })
  const { promise, resolve, reject } = Promise.withResolvers<GroupRequirements>()
  const timer = setTimeout(
    () => reject(new Error(`the module did not finish loading within ${LOAD_MS_MAX / 1000} s`)),
    LOAD_MS_MAX,
  )
  signal.addEventListener("abort", reject)
  worker
    .on("message", resolve)
    .on("error", reject)
    .on("exit", () =>
      reject(
        new Error(
          "the actors module exited while it was being imported; check its top-level code for process.exit() or an await that never resolves",
        ),
      ),
    )
  return promise.finally(() => {
    clearTimeout(timer)
    signal.removeEventListener("abort", reject)
    void worker.terminate()
  })
}

async function loadRequirements(module: string): Promise<GroupRequirements> {
  const all = (await import(pathToFileURL(module).href)) as Record<string, unknown> // a module is an object
  const actors: ReadonlyArray<ActorClass> = Array.isArray(all["actors"]) ? all["actors"] : []
  const modes = actors.map((actorClass) => defineActor(actorClass).mode)
  if (modes[0] === undefined)
    throw new Error(
      "the module does not export an `actors` array of classes. Add: export const actors = [YourClass]",
    )
  return {
    classes: actors
      .map(defineActor)
      .map(({ type, mode, group, messaging }) =>
        Object.assign({ type, mode: mode.kind, group }, messaging && { messaging }),
      ),
    replicas: Math.max(3, ...modes.map(({ replicas }) => replicas)),
    exported: Object.keys(all).filter(
      (name) => name !== "default" && actors.some((one) => one === all[name]),
    ),
  }
}

if (parentPort !== null)
  void loadRequirements(String(workerData)).then((needs) => parentPort?.postMessage(needs, []))
