import { Injector } from "@lockstep/actor"
import type { Mode } from "@lockstep/core"
import {
  type ActorContext,
  Command,
  connect,
  dependency,
  lastWriteWins,
  leaderless,
  multiMaster,
  primaryBackup,
  provide,
  Query,
  Replicated,
  stateMachine,
} from "lockstep"
import { develop } from "lockstep/develop"
import { simulate } from "lockstep/testing"
import { describe, expect, it, vi } from "vitest"

const pools = { opened: 0, closed: 0 }
const Pool = dependency(
  "pool",
  () => ({ number: ++pools.opened, query: () => "row" }),
  () => pools.closed++,
)

class Mailer {
  readonly from = "shop"
}

function classOf(name: string, mode: Mode) {
  @Replicated({ name, version: 1, mode })
  class Report {
    text = ""

    @Command()
    write(context: ActorContext): string {
      return (this.text = `${context.inject(Mailer).from}: ${context.inject(Pool).query()}`)
    }

    @Query()
    pool(context: ActorContext): number {
      return context.inject(Pool).number
    }
  }
  return Report
}

const Primary = classOf("Primary", primaryBackup({ replication: "synchronous" }))
const Sites = classOf("Sites", multiMaster({ conflicts: lastWriteWins() }))
const Quorums = classOf("Quorums", leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() }))
const Voted = classOf("Voted", stateMachine({ faults: 1, faultModel: "byzantine" }))

describe("dependencies", () => {
  it("reach every mode that may do I/O, exist once per replica, and are closed with it", async () => {
    const thrown: Array<string> = []
    await using group = await develop([Primary, Sites, Quorums, Voted], {
      dependencies: [provide(Mailer, new Mailer())],
      onEvent: (event) => event.event === "actor-threw" && thrown.push(event.error),
    })
    await using client = await connect({ servers: group.servers })
    expect(pools.opened).toBe(0)
    for (const actorClass of [Primary, Sites, Quorums])
      for (const key of ["a", "b", "c"]) {
        expect(await client.actor(actorClass, key).write()).toBe("shop: row")
        expect(await client.actor(actorClass, key).pool()).toBeLessThanOrEqual(group.hosts.length)
      }
    await expect(client.actor(Voted, "a").write()).rejects.toThrow(/TypeError/)
    await expect.poll(() => thrown[0]).toMatch(/not available in a stateMachine.*primaryBackup/)
    expect(pools.closed).toBe(0)
    await group.close()
    expect(pools.closed).toBe(pools.opened)
  })

  it("are created again after a failure", async () => {
    const outcomes = [() => JSON.parse("{"), () => Promise.reject(new Error("down")), async () => "up"]
    const Database = dependency("database", () => outcomes.shift()?.())
    const injector = new Injector()
    expect(() => injector.get(Database)).toThrow(SyntaxError)
    await expect(injector.get(Database)).rejects.toThrow("down")
    expect([await injector.get(Database), await injector.get(Database)]).toEqual(["up", "up"])
  })

  it("close newest first, also after a failure, and provided values stay open", async () => {
    using warn = vi.spyOn(process, "emitWarning").mockReturnValue()
    const closed: Array<string> = []
    const named = (name: string) =>
      dependency(
        name,
        async () => name,
        (value) => {
          closed.push(value)
          if (name === "second") throw new Error("stuck")
        },
      )
    const [first, second, given] = [named("first"), named("second"), named("given")]
    const injector = new Injector([provide(given, Promise.resolve("fake"))])
    await Promise.all([first, second, given].map((one) => injector.get(one)))
    await injector.close()
    expect(closed).toEqual(["second", "first"])
    expect(warn.mock.calls).toEqual([["The dependency second could not be closed: Error: stuck"]])
    expect(() => injector.get(first)).toThrow(/replica has stopped/)
  })

  it("name the remedy when a value is missing or the input is wrong", () => {
    expect(() => new Injector().get(Mailer)).toThrow(/Mailer has no value.*provide/)
    expect(() => new Injector().get(undefined as never)).toThrow(/Check the import/)
    expect(() => new Injector({ pool: 1 } as never)).toThrow(/must be an array/)
  })

  it("are never created in a simulation", () => {
    const before = pools.opened
    expect(() => simulate(Primary, { commands: [(report) => report.pool()], seeds: 1 })).toThrow(
      /calls context.inject\(\), but a simulation has no I\/O/,
    )
    expect(pools.opened).toBe(before)
  })
})
