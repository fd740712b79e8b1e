// This module is also the program of its own child process. Import it only with `import()`, so that it stays a
// separate file in the bundle.
import { fork } from "node:child_process"
import { fileURLToPath, pathToFileURL } from "node:url"
import { inspect } from "node:util"
import { type ActorClass, defineActor } from "@lockstep/actor"
import { killOnParentExit } from "@lockstep/nats"
import { errorMessageOf } from "@lockstep/operator/text"
import { type ExampleCall, exampleCallOf } from "./example-call.ts"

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
  readonly example?: ExampleCall | undefined
}

type Outcome = { readonly needs: GroupRequirements } | { readonly error: string }

const LOAD_MS_MAX = 20_000
const PROBE_FLAG = "--lockstep-probe"
const EXITED =
  "the actors module exited while it was being imported; check its top-level code for process.exit() or an await that never resolves"

/**
 * Loads an actors module and returns its requirements. Uses a child process, because the module may throw, exit
 * or hang. The replicas repeat the module's output, so it is shown only after a failure.
 */
export async function loadGroupRequirements(
  module: string,
  env: NodeJS.ProcessEnv,
  signal: AbortSignal,
): Promise<GroupRequirements> {
  const child = fork(fileURLToPath(import.meta.url), [PROBE_FLAG, module], {
    execArgv: ["--enable-source-maps"],
    stdio: ["ignore", "pipe", "pipe", "ipc"],
    env,
    signal,
    timeout: LOAD_MS_MAX,
    killSignal: "SIGKILL",
  })
  killOnParentExit(child)
  let output = ""
  for (const stream of [child.stdout, child.stderr])
    stream?.setEncoding("utf8").on("data", (text: string) => (output += text))
  const outcome = await new Promise<Outcome>((resolve, reject) => {
    let sent: Outcome | undefined
    child.on("error", reject).on("message", (message: { readonly lockstep?: Outcome } | null) => {
      sent ??= message?.lockstep
    })
    const late = `the module did not finish loading within ${LOAD_MS_MAX / 1000} s`
    const finish = (): void => resolve(sent ?? { error: child.killed ? late : EXITED })
    // A process that the module started may keep the pipes open.
    child.on("close", finish).on("exit", () => setTimeout(finish, 1000).unref())
  })
  if ("needs" in outcome) return outcome.needs
  throw new Error(
    output === "" ? outcome.error : `${outcome.error}\nThe module printed:\n${output.trimEnd()}`,
  )
}

async function probe(module: string): Promise<Outcome> {
  let all: Record<string, unknown>
  try {
    all = await import(pathToFileURL(module).href)
  } catch (cause) {
    return { error: describeError(cause) }
  }
  try {
    return { needs: requirementsOf(all) }
  } catch (cause) {
    return { error: errorMessageOf(cause) } // the message names the class, and the stack is Lockstep's own
  }
}

/** Formats an error with its stack, properties and causes, but without the frames that load the module. */
function describeError(cause: unknown): string {
  return inspect(cause, { depth: 6, maxStringLength: null }).replaceAll(
    /\n +at (.*\bnode:internal\/|async probe \()\S*/g,
    "",
  )
}

function requirementsOf(all: Record<string, unknown>): GroupRequirements {
  const actors: ReadonlyArray<ActorClass> = Array.isArray(all["actors"]) ? all["actors"] : []
  if (actors.length === 0)
    throw new Error(
      "the module does not export an `actors` array of classes. Add: export const actors = [YourClass]",
    )
  const definitions = actors.map((actorClass) => defineActor(actorClass))
  return {
    classes: definitions.map(({ type, mode, group, messaging }) =>
      Object.assign({ type, mode: mode.kind, group }, messaging && { messaging }),
    ),
    replicas: Math.max(3, ...definitions.map(({ mode }) => mode.replicas)),
    exported: Object.keys(all).filter(
      (name) => name !== "default" && actors.some((one) => one === all[name]),
    ),
    example: exampleCallOf(definitions),
  }
}

async function report(outcome: Outcome): Promise<void> {
  await Promise.all([process.stdout, process.stderr].map((one) => new Promise((done) => one.write("", done))))
  process.send?.({ lockstep: outcome }, () => process.exit(0))
}

if (process.argv[2] === PROBE_FLAG) {
  const [, module = ""] = process.argv.splice(2)
  Error.stackTraceLimit = 50
  process.on("uncaughtException", (cause) => void report({ error: describeError(cause) }))
  void probe(module).then(report)
}
