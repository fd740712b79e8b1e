/** The body of a request: an operation, the key of its record, and its arguments. */
export type Operation = readonly [name: string, key: string, ...args: ReadonlyArray<unknown>]

/** Executes an operation, and resolves with its result. */
export type Store = (operation: Operation) => Promise<unknown>

/** A published benchmark. */
export interface Suite {
  readonly title: string
  /** Its sources, its parameters, and the deviations from them. */
  readonly settings: Readonly<Record<string, string>>
  /** The class in `classes.ts`. */
  readonly type: "UserRecord" | "Customer"
  readonly records: number
  /** Returns the operation that creates a record. */
  insert(index: number): Operation
  /** Generators of operations, by name. */
  readonly workloads: Readonly<Record<string, () => Operation>>
  /** Starts the audit of one database. */
  audit(): SuiteAudit
}

export interface SuiteAudit {
  /** Receives the body of each response. */
  readonly onBody: (body: string) => void
  /** Rejects if the database's contents are wrong. */
  check(store: Store): Promise<void>
}
