import { Failure } from "@lockstep/operator/text"
import { printable } from "../terminal.ts"
import type { ClassFields } from "./class-fields.ts"
import type { Fields } from "./value.ts"

export interface InputOptions {
  /** `-` is stdin. */
  readonly file: string
  readonly keyColumn?: string | undefined
  /** The columns or fields to leave out. */
  readonly skip?: ReadonlyArray<string>
  readonly encoding?: string | undefined
  readonly decimal?: "point" | "comma" | undefined
}

/** One actor in a file. */
export interface InputRow {
  readonly line: number
  readonly key: string
  readonly type?: string | undefined
  /** Present if the row is a whole state. */
  readonly version?: number | undefined
  readonly unchecked?: boolean
  /** Present if `lockstep rescue` has written the row. `marks` names its doubts about the state. */
  readonly rescued?:
    | { readonly idempotencyKeys: Uint8Array; readonly marks: ReadonlyArray<string> }
    | undefined
  /** Throws BadValue. */
  fieldsFor(declared: ClassFields): Fields
}

export interface BadLine {
  readonly line: number
  readonly problem: string
}

export type InputChunks = AsyncGenerator<ReadonlyArray<InputRow | BadLine>>

/** Bounds the memory for a file without line breaks, or with an open quote. */
export const LINE_LENGTH_MAX = 16 * 1024 * 1024

export function inputNameOf({ file }: InputOptions): string {
  return file === "-" ? "the input" : file
}

/** Returns the refusal of a whole file. */
export function unreadable(options: InputOptions, problem: string, next: string): Failure {
  return new Failure("refused", printable(`${inputNameOf(options)} ${problem}. Nothing was changed.`), next)
}
