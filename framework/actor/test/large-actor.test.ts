import { EventEmitter } from "node:events"
import { Command, defineActors, type ExecutionRequest, Executor, Query, Replicated } from "@lockstep/actor"
import { ActorError, decodeOutcomes, encode, type Outcome, valueClass } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { mode, returned, Stage } from "./stage.ts"

/** Counts the encoder's visits to the instance that `fill` has run on. A rebuilt instance has lost its probe. */
let visits = 0
class Probe {
  isProbe = true
}
const probe = new Probe()
const values = [
  valueClass(Probe, {
    name: "Probe",
    encode: (one) => void (one === probe && visits++),
    decode: () => new Probe(),
  }),
]

const resolved = Promise.resolve()
const emitter = new EventEmitter().setMaxListeners(0)
const LATER = {
  listener: (work: () => void) => emitter.once("later", work),
  promise: (work: () => void) => resolved.then(work),
  timer: (work: () => void) => setImmediate(work),
}

@Replicated({ name: "Room", version: 1, mode, values })
class Room {
  items: Array<object> = []

  constructor() {
    emitter.once("empty", () => (this.items = []))
  }

  @Command()
  fill(): void {
    this.items = [probe, ...Array.from({ length: 1000 }, (_, at) => ({ at, text: "x".repeat(70) }))]
  }

  @Command()
  pop(refusal: "before" | "after" | "shifted" | "never"): number {
    if (refusal === "before") throw new ActorError("No")
    if (refusal === "shifted") this.items.shift()
    this.items.pop()
    if (refusal !== "never") throw new ActorError("No")
    return this.items.length
  }

  @Command()
  popLater(way: keyof typeof LATER): void {
    void LATER[way](() => this.items.pop())
  }

  @Command()
  clear(): void {
    this.items = []
  }

  @Query()
  at(index: number): object {
    const item = this.items.at(index)
    if (item === undefined) throw new ActorError("Missing")
    return item
  }

  @Query()
  reverse(turns: Array<null>): number {
    let count = 0
    for (; turns.pop() === null; count++) this.items.reverse()
    return count
  }
}

function filledAtPrimary(
  nextVersion?: new () => object,
): (member: string, ...args: Array<unknown>) => Outcome | undefined {
  const host = { clock: () => 5, random: () => 0.5, uuid: () => "uuid", onUncaught: () => undefined }
  let executor = new Executor({ definitions: defineActors([Room]), ...host })
  let row: Uint8Array | undefined
  const call = (member: string, ...args: Array<unknown>): Outcome | undefined => {
    const actors = [{ type: "Room", key: "a", id: "Room a", row }]
    const commands = [{ actor: 0, member, args: encode(args), trace: undefined }]
    const kind: ExecutionRequest["kind"] = /fill|pop|clear/.test(member) ? "command" : "query"
    let outcome: Outcome | undefined
    executor.run(
      { token: 1, client: "crqhmv_1", session: 1, number: 1, actors, commands, room: 1024, kind },
      (executed) => {
        row = executed.rows[0] ?? row
        ;[outcome] = decodeOutcomes(executed.outcomes, 1)
      },
    )
    return outcome
  }
  call("fill")
  if (nextVersion) executor = new Executor({ definitions: defineActors([nextVersion]), ...host })
  visits = 0
  return call
}

describe("a large actor at a primary", () => {
  it("is encoded for a command, but not for a query or its refusal", () => {
    const call = filledAtPrimary()
    expect([call("at", -1), call("at", 5000), visits]).toMatchObject([
      { value: { at: 999 } },
      { code: "Missing" },
      0,
    ])
    call("pop", "never")
    expect([call("at", -1), visits > 0]).toMatchObject([{ value: { at: 998 } }, true])
  })

  it.each(Object.keys(LATER))("hides the write of a %s that a command has left behind", async (way) => {
    const [large, regrown] = [filledAtPrimary(), filledAtPrimary()]
    large("at", 0)
    large("popLater", way)
    regrown("clear")
    regrown("popLater", way)
    regrown("fill")
    emitter.emit("later")
    await new Promise(setImmediate)
    for (const call of [large, regrown]) expect(call("at", -1)).toMatchObject({ value: { at: 999 } })
  })

  it("hides the write of a listener that the constructor has left behind", () => {
    const call = filledAtPrimary()
    call("at", 0)
    emitter.emit("empty")
    expect(call("at", -1)).toMatchObject({ value: { at: 999 } })
  })

  it("shows a query the migrated state of an older row, and does not migrate it for each query", () => {
    let migrations = 0
    @Replicated({
      name: "Room",
      version: 2,
      mode,
      migrations: { 1: ({ items }: Room) => (migrations++, { lines: items }) },
    })
    class Renamed {
      lines: Array<object> = []

      constructor() {
        emitter.once("later", () => (this.lines = []))
      }

      @Query()
      scan(): number {
        return JSON.stringify(this.lines).length
      }

      @Query()
      at(index: number): object | undefined {
        return this.lines.at(index)
      }
    }
    const call = filledAtPrimary(Renamed)
    call("at", 0)
    migrations = 0
    expect([call("at", -1), migrations]).toMatchObject([{ value: { at: 999 } }, 0])
    expect(call("scan")).toMatchObject({ _tag: "Returned" })
    call("at", 0)
    emitter.emit("later")
    expect(call("scan")).toMatchObject({ reason: "QueryChangedState" })
  })

  it("refuses a query that leaves a change, and serves one that undoes its own", () => {
    const call = filledAtPrimary()
    expect(call("reverse", [null])).toMatchObject({ reason: "QueryChangedState" })
    expect(call("reverse", [null, null])).toEqual(returned(2))
    expect(call("at", -1)).toMatchObject({ value: { at: 999 } })
  })
})

describe("a large actor at a state machine", () => {
  it("is rebuilt for a refusal only if the command has changed the order of a collection", () => {
    const stage = new Stage("guarded", Room)
    const isRebuiltBy = (refusal: string): boolean => {
      stage.call(Room, "fill")
      const before = stage.actors.actorOf(stage.actors.find("Room", "at") as never, "alice", {
        seq: 0,
      }) as Room
      expect(stage.call(Room, "pop", refusal)).toMatchObject({ code: "No" })
      const after = stage.actors.actorOf(stage.actors.find("Room", "at") as never, "alice", {
        seq: 0,
      }) as Room
      expect(stage.call(Room, "pop", "never")).toEqual(returned(1000))
      return before.items !== after.items
    }
    expect(["before", "after", "shifted"].map(isRebuiltBy)).toEqual([false, false, true])
  })

  it("is not visited for a command, a query or a refusal", () => {
    const stage = new Stage("guarded", Room)
    stage.call(Room, "fill")
    visits = 0
    for (const refusal of ["never", "before", "never"]) stage.call(Room, "pop", refusal)
    expect([stage.call(Room, "at", -1), visits]).toMatchObject([{ value: { at: 997 } }, 0])
  })
})
