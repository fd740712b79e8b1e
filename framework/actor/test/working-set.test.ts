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
import { mode, returned, Stage } from "./stage.ts"

let constructed = 0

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
})

it("an executor postpones the rest of a batch whose rows have grown large", async () => {
  expect(await runBatch("grow")).toEqual({ rows: 4, postponed: 96 })
})

/** Calls a method of 100 new actors. */
async function runBatch(member: string, options?: { readonly isHeapCrowded: () => boolean }) {
  const machine = { clock: () => 5, random: () => 0.5, uuid: () => "uuid", onUncaught: () => undefined }
  const executor = new Executor({ ...machine, definitions, ...options })
  const actors = keysOf(100).map((key) => ({ type: "Tally", key, id: key, row: undefined }))
  const commands = actors.map((_, actor) => ({ actor, member, args: encode([]), trace: undefined }))
  const batch = {
    token: 1,
    client: "crqhmv_1",
    session: 1,
    number: 1,
    room: 10_000,
    kind: "command",
  } as const
  const { outcomes, rows } = await new Promise<ExecutionResult>((resolve) =>
    executor.run({ ...batch, actors, commands }, resolve),
  )
  return {
    rows: rows.filter((row) => row !== undefined).length,
    postponed: decodeOutcomes(outcomes, 100).filter(
      (one) => one._tag === "Refused" && one.reason === "Postponed",
    ).length,
  }
}
