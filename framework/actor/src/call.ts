import type { ByteReader } from "@lockstep/core"
import type { CalledMethod } from "./admission.ts"
import type { CommandPosition } from "./context.ts"

/** The actor key and encoded arguments of one command. */
export interface ActorKeyAndArguments {
  readonly key: string
  /**
   * Returns a new reader over the encoded arguments, which may be malformed. May be called more than once,
   * because a rollback replays earlier commands.
   */
  readArgs(): ByteReader
}

/** An executed call, with everything needed to replay it during a rollback. */
export interface ExecutedCall {
  readonly method: CalledMethod
  readonly command: ActorKeyAndArguments
  readonly position: CommandPosition
}
