import { Command, defineActors, type ExecutionResult, Executor, Query, Replicated } from "@lockstep/actor"
import { decodeOutcomes, encode, type Mode } from "@lockstep/core"
import { expect, it } from "vitest"
import { PrimaryStage } from "./paged-stage.ts"
import { mode, returned } from "./stage.ts"

it("work that outlives an asynchronous command does not change the actor", async () => {
  const once = {
    kind: "test",
    replicas: 1,
    traits: { executes: "primary", decides: "primary", reads: ["linearizable", "bounded"] },
  } as const satisfies Mode
  const reserve = async (leg: string) => {
    await new Promise((resolve) => setTimeout(resolve, leg === "full" ? 1 : 10))
    if (leg === "full") throw new Error("full")
  }
  @Replicated({ name: "Trip", version: 1, mode: once })
  class Trip {
    booked: Array<string> = []
    @Command()
    async book(legs: Array<string>): Promise<void> {
      await Promise.all(
        legs.map(async (leg) => {
          await reserve(leg)
          this.booked.push(leg)
        }),
      )
    }
    @Command()
    begin(): void {
      this.booked = ["home"]
    }
    @Query()
    legs(): ReadonlyArray<string> {
      return this.booked
    }
  }
  const world = { clock: () => 0, random: () => 0, uuid: () => "", onUncaught: () => undefined }
  const executor = new Executor({ definitions: defineActors([Trip]), ...world })
  let row: Uint8Array | undefined
  const run = (kind: "command" | "query", member: string, ...args: Array<unknown>) =>
    new Promise((resolve) => {
      const actors = [{ type: "Trip", key: "k", id: "k", row }]
      const commands = [{ actor: 0, member, args: encode(args), trace: undefined }]
      executor.run(
        { token: 1, client: "crqhmv_1", session: 1, number: 1, actors, commands, room: 1000, kind },
        (done: ExecutionResult) => {
          row = done.rows[0] ?? row
          resolve(decodeOutcomes(done.outcomes, 1)[0])
        },
      )
    })
  await run("command", "begin")
  await run("command", "book", ["a", "full"])
  await new Promise((resolve) => setTimeout(resolve, 20))
  expect(await run("query", "legs")).toEqual(returned(["home"]))
})

it.each(["command", "query"])(
  "work that a synchronous %s leaves behind cannot change the actor at a primary",
  async (kind) => {
    const late: Array<Promise<unknown>> = []
    @Replicated({ name: "Late", mode })
    class Late {
      total = 0
      @Command()
      add(amount: number): number {
        return (this.total += amount)
      }
      @Command()
      command(): void {
        late.push(Promise.resolve().then(() => (this.total += 7)))
      }
      @Query()
      query(): void {
        this.command()
      }
    }
    const stage = new PrimaryStage(Late)
    stage.value("add", 1)
    stage.value(kind)
    await late[0]
    expect(stage.value("add", 0)).toBe(1)
  },
)
