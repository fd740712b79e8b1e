import {
  ActorTable,
  Command,
  defineActors,
  Executor,
  type ExecutionResult,
  Replicated,
} from "@lockstep/actor"
import { decodeOutcomes, encode } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import type { ActorToExecute, CommandToExecute, ExecutorOptions } from "../src/execution.ts"
import { mode, returned, Stage } from "./stage.ts"

let constructed = 0
let added = 0

@Replicated({ name: "Tally", version: 1, mode })
class Tally {
  count = 0

  constructor() {
    constructed++
  }

  @Command()
  grow(): void {
    Object.assign(this, { text: "x".repeat(1024 * 1024) })
  }

  @Command()
  add(): number {
    added++
    return ++this.count
  }
}

const definitions = defineActors([Tally])
const keysOf = (length: number) => Array.from({ length }, (_, i) => `${i}`)

describe("while the heap is crowded", () => {
  it.each([
    { actors: 10, decodedAgain: 0 },
    { actors: 100, decodedAgain: 100 },
  ])("a state machine decodes $decodedAgain of $actors actors again, and loses nothing", (expected) => {
    const actors = new ActorTable({ definitions, determinism: "guarded", isHeapCrowded: () => true })
    const stage = Object.assign(new Stage("guarded"), { actors })
    const addToAll = () => keysOf(expected.actors).map((key) => stage.callKey(Tally, key, "add"))
    addToAll()
    constructed = 0
    expect(addToAll()).toEqual(Array.from({ length: expected.actors }, () => returned(2)))
    expect(constructed).toBe(expected.decodedAgain)
  })

  it("an executor loads the first actors of a batch, and postpones the other commands", async () => {
    constructed = 0
    expect(await runBatch("add", { isHeapCrowded: () => true })).toEqual({ rows: 16, postponed: 84 })
    expect(constructed).toBe(16)
  })

  it("an executor loads only one large actor", async () => {
    const [row] = (await execute("grow", {}, {})).rows
    expect(await runBatch("add", { isHeapCrowded: () => true }, { row })).toEqual({ rows: 1, postponed: 99 })
  })
})

it("an executor postpones the rest of a batch whose rows have grown large", async () => {
  expect(await runBatch("grow")).toEqual({ rows: 4, postponed: 96 })
})

describe("an executor whose clock advances by 100 ms with each actor", () => {
  it("postpones the rest of a batch of messages, but finishes a client's batch", async () => {
    const options = { clock: () => 100 * added }
    const sender = { group: "main", type: "Tally", key: "a" }
    const message = { id: "id", sender, missed: 0, kind: "message" } as const
    expect(await runBatch("add", options, { message })).toEqual({ rows: 3, postponed: 97 })
    expect(await runBatch("add", options)).toEqual({ rows: 100, postponed: 0 })
  })

  it("migrates only the first actors of a batch, and postpones the other commands", async () => {
    let migrated = 0
    const migrations = { 1: (state: object) => (migrated++, { ...state }) }
    @Replicated({ name: "Tally", version: 2, mode, migrations })
    class Later extends Tally {}
    const [row] = (await execute("add", {}, {})).rows
    const options = { clock: () => 100 * migrated, definitions: defineActors([Later]) }
    expect(await runBatch("add", options, { row })).toEqual({ rows: 3, postponed: 97 })
    expect(migrated).toBe(3)
  })
})

/** The stored row of each actor, and the message that each command handles. */
type Inputs = Partial<Pick<ActorToExecute, "row"> & Pick<CommandToExecute, "message">>

/** Calls a method of 100 actors. */
function execute(member: string, options: Partial<ExecutorOptions>, { row, message }: Inputs) {
  const machine = { clock: () => 5, random: () => 0.5, uuid: () => "uuid", onUncaught: () => undefined }
  const executor = new Executor({ ...machine, definitions, ...options })
  const actors = keysOf(100).map((key) => ({ type: "Tally", key, id: key, row }))
  const commands = actors.map((_, actor) => ({
    actor,
    member,
    args: encode([]),
    trace: undefined,
    ...(message && { message }),
  }))
  const batch = {
    token: 1,
    client: "crqhmv_1",
    session: 1,
    number: 1,
    room: 10_000,
    kind: "command",
  } as const
  return new Promise<ExecutionResult>((resolve) => executor.run({ ...batch, actors, commands }, resolve))
}

async function runBatch(member: string, options: Partial<ExecutorOptions> = {}, inputs: Inputs = {}) {
  const { outcomes, rows } = await execute(member, options, inputs)
  return {
    rows: rows.filter((row) => row !== undefined).length,
    postponed: decodeOutcomes(outcomes, 100).filter(
      (one) => one._tag === "Refused" && one.reason === "Postponed",
    ).length,
  }
}
