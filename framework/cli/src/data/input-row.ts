import { Failure } from "@lockstep/operator/text"
import { printable } from "../terminal.ts"
import type { ClassFields } from "./class-fields.ts"
import type { DateStyle } from "./date-text.ts"
import type { Fields } from "./value.ts"

export interface InputOptions {
  /** `-` is stdin. */
  readonly file: string
  readonly keyColumn?: string | undefined
  /** The columns or fields to leave out. */
  readonly skip?: ReadonlyArray<string>
  readonly encoding?: string | undefined
  readonly decimal?: "point" | "comma" | undefined
  readonly dates?: DateStyle | undefined
  readonly escapes?: "backslash" | "none" | undefined
  /** The texts that stand for null in CSV. */
  readonly nulls?: ReadonlyArray<string>
  /** The types of columns, such as `zip:text`. */
  readonly types?: ReadonlyArray<string>
  /** The class of all rows. */
  readonly type?: string | undefined
  readonly unchecked?: boolean
}

/** Reports a doubt about a line that is read nevertheless. */
export type Warn = (line: number, doubt: string) => void

/** One actor in a file, or one entry of its tables. */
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
  /** The sizes of the actor's tables, whose entries have lines of their own. */
  readonly tables?: ReadonlyMap<string, number> | undefined
  /** Present if the row has the form of an entry. A class may also have fields of those names. */
  readonly entry?: InputEntry
  /** Throws BadValue. */
  fieldsFor(declared: ClassFields): Fields
}

export interface InputEntry {
  readonly table: string
  readonly key: unknown
  /** Throws BadValue. */
  valueFor(declared: ClassFields): unknown
}

export interface BadLine {
  readonly line: number
  readonly problem: string
}

export type InputChunks = AsyncGenerator<ReadonlyArray<InputRow | BadLine>>

export function inputNameOf({ file }: InputOptions): string {
  return file === "-" ? "the input" : file
}

/** Returns the refusal of a whole file. */
export function unreadable(options: InputOptions, problem: string, next: string): Failure {
  return new Failure("refused", printable(`${inputNameOf(options)} ${problem}. Nothing was changed.`), next)
}
