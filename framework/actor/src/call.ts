import type { ByteReader } from "@lockstep/core"
import type { Member } from "./actor-class.ts"
import type { Position } from "./context.ts"

/** A command for one actor. */
export interface Issued {
  readonly key: string
  /** Reads the canonical bytes of its arguments, which may be malformed. They are read again for a rollback. */
  readArgs(): ByteReader
}

/** An executed call, with all that is needed to execute it again. */
export interface PastCall {
  readonly member: Member
  readonly command: Issued
  readonly position: Position
}
