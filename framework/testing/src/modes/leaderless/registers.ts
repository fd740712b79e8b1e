import type { CallRecord } from "../../cluster/caller.ts"
import type { Operation } from "../../checkers/history.ts"
import {
  checkLinearizability,
  type SequentialModel,
  type LinearizabilityVerdict,
} from "../../checkers/linearizability.ts"
import { LAST_WRITE_WINS_FIELD_NAMES } from "../../crdt/write-ops.ts"
import { extractWritesSeenByCalls } from "./observations.ts"

/** The input of a read operation. Any other input is a value to write. */
const READ = "read"
const register: SequentialModel<string> = {
  initial: () => "null",
  step: (state, input, output) => (input === READ ? (output === state ? state : undefined) : String(input)),
  identify: (state) => state,
}

/**
 * Checks that each last-write-wins field of each actor behaves as a linearizable register. The checked
 * history consists of the commands that assign the field and the queries that requested linearizable reads.
 */
export function checkRegisterLinearizability(records: ReadonlyArray<CallRecord>): LinearizabilityVerdict {
  const reads = extractWritesSeenByCalls(records.filter((record) => record.reads === "linearizable")).flatMap(
    ({ record, value }) =>
      registersIn(value).map(([field, held]) =>
        Object.assign(operationOf(record, field), {
          input: READ,
          output: String(held),
        }),
      ),
  )
  const [keys, read] = [new Set(reads.map(({ key }) => key)), new Set(reads.map(({ output }) => output))]
  const writes = records.flatMap((record) => {
    const [, field = "", input = ""] = record.call.args.map(String)
    const operation = { ...operationOf(record, field), input, output: record.output && "done" }
    // omit an indeterminate write that no query read: it may never have happened
    const counts = record.output !== undefined || (record.tookEffect !== "no" && read.has(input))
    return counts && keys.has(operation.key) ? operation : []
  })
  return checkLinearizability([...writes, ...reads], register)
}

function registersIn(value: unknown): ReadonlyArray<readonly [field: string, held: unknown]> {
  if (Array.isArray(value)) return LAST_WRITE_WINS_FIELD_NAMES.map((field, i) => [field, value[i]])
  return Object.entries(value ?? {}).filter(([field]) => field === "latest")
}

function operationOf(
  { caller, call, calledAtMs, returnedAtMs }: CallRecord,
  field: string,
): Omit<Operation, "input" | "output"> {
  return { client: caller, key: `${call.key}.${field}`, call: calledAtMs, return: returnedAtMs }
}
