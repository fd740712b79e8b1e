import type { ByteSlice } from "@lockstep/core"
import type { CalledMethod } from "./admission.ts"
import type { CommandPosition } from "./context.ts"

/** The actor key of one command, and the slice of its encoded arguments, which may be malformed. */
export interface ActorKeyAndArguments extends ByteSlice {
  readonly key: string
}

/** An executed call, with everything needed to replay it during a rollback. */
export interface ExecutedCall {
  readonly method: CalledMethod
  readonly command: ActorKeyAndArguments
  readonly position: CommandPosition
}
