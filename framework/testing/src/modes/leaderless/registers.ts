import type { CallRecord } from "../../cluster/caller.ts"
import type { Operation } from "../../checkers/history.ts"
import { checkLinearizability, type SequentialModel, type Verdict } from "../../checkers/linearizability.ts"
import { FIELDS } from "../../crdt/deeds.ts"
import { sightsOf } from "./sights.ts"

/** An input is what is assigned, or `READ`. */
const READ = "read"
const register: SequentialModel<string> = {
  initial: () => "null",
  step: (state, input, output) => (input === READ ? (output === state ? state : undefined) : String(input)),
  identify: (state) => state,
}

/** Judges each field that is assigned as a register, by its commands and the queries that wrote back. */
export function checkRegisters(records: ReadonlyArray<CallRecord>): Verdict {
  const reads = sightsOf(records.filter((record) => record.reads === "linearizable")).flatMap(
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
    // one that is indeterminate, and that nobody has read, may as well not have happened
    const counts = record.output !== undefined || (record.tookEffect !== "no" && read.has(input))
    return counts && keys.has(operation.key) ? operation : []
  })
  return checkLinearizability([...writes, ...reads], register)
}

function registersIn(value: unknown): ReadonlyArray<readonly [field: string, held: unknown]> {
  if (Array.isArray(value)) return FIELDS.map((field, i) => [field, value[i]])
  return Object.entries(value ?? {}).filter(([field]) => field === "latest")
}

function operationOf(
  { caller, call, calledAtMs, returnedAtMs }: CallRecord,
  field: string,
): Omit<Operation, "input" | "output"> {
  return { client: caller, key: `${call.key}.${field}`, call: calledAtMs, return: returnedAtMs }
}
