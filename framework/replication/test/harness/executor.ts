import { type ExecutionResult, type ExecutionRequest, Executor } from "@lockstep/actor"
import { ByteWriter, decode, encode, writeRefusedOutcome, writeReturnedOutcome } from "@lockstep/core"
import type { Build } from "./node.ts"

/** Executes a request as the shell would. */
export function execute(
  execution: ExecutionRequest,
  { mode, definitions }: Build,
  done: (executed: ExecutionResult) => void,
): void {
  const { state } = mode
  if (state === undefined) return done(count(execution))
  const world = { clock: () => 0, random: () => 0.5, uuid: () => "uuid", onUncaught: () => undefined }
  new Executor({ definitions, state, callers: "named", ...world }).run(execution, done)
}

/** A stub executor for counters, whose rows are numbers. */
function count({ token, actors, commands, room }: ExecutionRequest): ExecutionResult {
  const writer = new ByteWriter(1024)
  const values = actors.map(({ row }) => (row === undefined ? 0 : (decode(Buffer.from(row)) as number))) // rows are encoded below
  const before = [...values]
  for (const { actor, member, args } of commands) {
    if (writer.length >= room) {
      writeRefusedOutcome(writer, "Postponed", "")
      continue
    }
    const [amount] = decode(args) as ReadonlyArray<number> // tests pass numbers
    if (member === "add") values[actor] = (values[actor] ?? 0) + (amount ?? 0)
    writeReturnedOutcome(writer, member === "print" ? "x".repeat(amount ?? 0) : values[actor])
  }
  const rows = values.map((value, i) => (value === before[i] ? undefined : encode(value)))
  return { token, outcomes: writer.take(), rows }
}
