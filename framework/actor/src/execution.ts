import type { Callers } from "./access.ts"
import type { ActorDefinition } from "./actor-class.ts"
import type { ConvergingState } from "./converging-state.ts"
import type { UncaughtError } from "./invoker.ts"
import type { Observer } from "./observer.ts"
import type { Stopwatch } from "./stopwatch.ts"

/** Commands to be run once, in their order, on actors whose states are given. */
export interface Execution {
  /** By which the outcome is told. */
  readonly token: number
  readonly client: string
  readonly session: number
  /** The number of the first command. */
  readonly number: number
  /** Those that the commands run on, each once. */
  readonly actors: ReadonlyArray<ExecutedActor>
  readonly commands: ReadonlyArray<ExecutedCommand>
  /** After so many bytes of outcomes, the commands that follow are postponed. */
  readonly room: number
  /** `"query"`: nothing that the commands leave behind is kept. */
  readonly kind: "command" | "query"
  /** Where others write at the same time: under which name the replica records what these commands do. No other replica has it, and no other life of its disk. */
  readonly writer?: string | undefined
}

export interface ExecutedActor {
  readonly type: string
  readonly key: string
  /** Names it: no two actors have the same one. */
  readonly id: string
  /** Its version and canonical state; undefined for one that is new. */
  readonly row: Uint8Array | undefined
  /** With a `ConvergingState`: the row as that would decode it, where the replica has that at hand. The execution may change it. */
  readonly decoded?: object
}

export interface ExecutedCommand {
  /** Index into `actors`. */
  readonly actor: number
  readonly member: string
  /** Canonical bytes of the array of arguments. They may be malformed. */
  readonly args: Buffer
  /** What it hangs below, if its caller traces it: see `TracedCommand`. */
  readonly trace: string | undefined
}

/** What an execution came to. */
export interface Executed {
  readonly token: number
  /** The bytes of all outcomes, in the order of the commands. */
  readonly outcomes: Buffer
  /** By actor, in the order of `actors`: its new row, or with a `ConvergingState` the operations on it; undefined where it has not changed. */
  readonly rows: ReadonlyArray<Uint8Array | undefined>
}

export interface ExecutorOptions {
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  /** Milliseconds since 1970. */
  readonly clock: () => number
  /** From 0 (inclusive) to 1 (exclusive). */
  readonly random: () => number
  readonly uuid: () => string
  readonly onUncaught: (uncaught: UncaughtError) => void
  /** Default: `"anonymous"`. */
  readonly callers?: Callers | undefined
  readonly observer?: Observer
  readonly stopwatch?: Stopwatch
  /** Where actors are not kept as their fields are. */
  readonly state?: ConvergingState
}
