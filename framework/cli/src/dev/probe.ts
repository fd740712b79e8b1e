// Also the program of its own worker. So it is imported with `import()`, which leaves it a file of its own in the bundle.
import { pathToFileURL } from "node:url"
import { parentPort, Worker, workerData } from "node:worker_threads"
import { type ActorClass, define } from "@lockstep/actor"

/** What a module's classes need of a group. */
export interface Needs {
  readonly mode: string
  readonly replicas: number
  /** The names under which it exports them. */
  readonly exported: ReadonlyArray<string>
}

const LOAD_MS_MAX = 20_000

/** Loads a module in a thread, where it may throw, exit or hang. */
export function probe(module: string, signal: AbortSignal): Promise<Needs> {
  const worker = new Worker(new URL(import.meta.url), { workerData: module, stdout: true })
  const { promise, resolve, reject } = Promise.withResolvers<Needs>()
  const timer = setTimeout(
    () => reject(new Error(`it has not loaded in ${LOAD_MS_MAX / 1000} s`)),
    LOAD_MS_MAX,
  )
  signal.addEventListener("abort", reject)
  worker
    .on("message", resolve)
    .on("error", reject)
    .on("exit", () => reject(new Error("it ends while it is loaded")))
  return promise.finally(() => {
    clearTimeout(timer)
    signal.removeEventListener("abort", reject)
    void worker.terminate()
  })
}

async function needsOf(module: string): Promise<Needs> {
  const all = (await import(pathToFileURL(module).href)) as Record<string, unknown> // a module is an object
  const actors: ReadonlyArray<ActorClass> = Array.isArray(all["actors"]) ? all["actors"] : []
  const modes = actors.map((actorClass) => define(actorClass).mode)
  if (modes[0] === undefined)
    throw new Error(
      "it exports no list of classes as `actors`. Write there: export const actors = [YourClass]",
    )
  return {
    mode: modes[0].kind,
    replicas: Math.max(3, ...modes.map(({ replicas }) => replicas)),
    exported: Object.keys(all).filter(
      (name) => name !== "default" && actors.some((one) => one === all[name]),
    ),
  }
}

if (parentPort !== null) void needsOf(String(workerData)).then((needs) => parentPort?.postMessage(needs, []))
