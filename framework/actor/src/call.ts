import type { ByteReader } from "@lockstep/core"
import type { Member } from "./actor-class.ts"
import type { Position } from "./context.ts"

/** The actor key and encoded arguments of one command. */
export interface Issued {
  readonly key: string
  /** Returns a reader over the encoded arguments, which may be malformed. A rollback calls this again. */
  readArgs(): ByteReader
}

/** An executed call, with everything needed to replay it during a rollback. */
export interface PastCall {
  readonly member: Member
  readonly command: Issued
  readonly position: Position
}
