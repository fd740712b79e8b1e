import { type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import { primaryBackup, stateMachine } from "@lockstep/replication"
import {
  generateScenario,
  runScenario,
  runSeed,
  SIMULATED_MODES,
  simulate,
  type SimulateOptions,
  SimulationFailed,
} from "@lockstep/testing"
import { describe, expect, it } from "vitest"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "test/Stock", version: 1, mode })
class Stock {
  items = 0
  sold: Array<string> = []

  @Command()
  add(count: number): number {
    this.items += count
    return this.items
  }

  @Command()
  sell(context: ActorContext): string {
    if (this.items === 0) throw new ActorError("SoldOut")
    this.items -= 1
    this.sold.push(context.uuid())
    return this.sold.at(-1) ?? ""
  }

  @Query()
  left(): number {
    return this.items
  }
}

/** Depends only on its own state, so the black-box checker applies. */
@Replicated({ name: "test/Purse", version: 1, mode })
class Purse {
  coins = 0n

  @Command()
  put(amount: bigint): bigint {
    this.coins += amount
    return this.coins
  }
}

const commands: SimulateOptions<Stock>["commands"] = [
  (stock, random) => stock.add(random.integer(1, 3)),
  (stock) => stock.sell(),
  (stock) => stock.left(),
]

describe("simulate", () => {
  it("returns totals for a correct class", () => {
    const totals = simulate(Stock, {
      commands,
      seeds: 2,
      invariants: { "no debt": ({ items }) => items >= 0 },
    })
    expect(totals.seeds).toBe(2)
    expect(totals.answered).toBeGreaterThan(100)
    expect(totals.checked["linearizability"]).toBe(0)
  })

  it("also checks linearizability if a class does not read its context", () => {
    const totals = simulate(Purse, {
      commands: [(purse, random) => purse.put(BigInt(random.integer(1, 9)))],
      seeds: 2,
    })
    expect(totals.checked["linearizability"]).toBeGreaterThan(100)
  })

  it.each([mode, primaryBackup({ replication: "synchronous" })])(
    "executes a command once per idempotency key, under any faults: $kind",
    (each) => {
      @Replicated({ name: "test/Till", version: 1, mode: each })
      class Till {
        paid = new Map<string, number>()

        @Command()
        pay(order: string): number {
          const times = (this.paid.get(order) ?? 0) + 1
          this.paid.set(order, times)
          return times
        }
      }
      const orders = Array.from({ length: 20 }, (_, i) => `order-${i}`)
      const pay: SimulateOptions<Till>["commands"][number] = (_, random, withKey) => {
        const order = random.pick(orders)
        return withKey(order).pay(order)
      }
      const invariants = {
        "each order is paid once": ({ paid }: Till) => [...paid.values()].every((times) => times === 1),
      }
      const { answered } = simulate(Till, { commands: [pay], invariants, spanMs: 3_600_000, seeds: 3 })
      expect(answered).toBeGreaterThan(100)
    },
  )

  it("detects an idempotency key that is reused for a different command", () => {
    const put: SimulateOptions<Purse>["commands"][number] = (_, random, withKey) =>
      withKey("one").put(random.pick([1n, 2n]))
    expect(String(failureOf(() => simulate(Purse, { commands: [put], seeds: 1 })))).toMatch(
      /the idempotency key "one" was used for another call/,
    )
  })

  it("detects a broken invariant, and prints how to reproduce it", () => {
    const invariants: SimulateOptions<Stock>["invariants"] = { "few are sold": ({ sold }) => sold.length < 5 }
    // This seed generates a small world, which shrinks quickly.
    const failure = failureOf(() =>
      simulate(Stock, { commands, keys: ["one"], firstSeed: 936, seeds: 1, invariants }),
    )
    expect(failure).toBeInstanceOf(SimulationFailed)
    expect(String(failure)).toMatch(
      /few are sold" does not hold.*smallest scenario.*firstSeed: 936, seeds: 1/s,
    )
  })

  it("prints the calls that led to a failure, and the actor's final state", () => {
    const invariants: SimulateOptions<Purse>["invariants"] = { "few coins": ({ coins }) => coins < 9n }
    const failure = failureOf(() =>
      simulate(Purse, { commands: [(purse) => purse.put(3n)], keys: ["ann"], seeds: 1, invariants }),
    )
    expect(String(failure)).toMatch(
      /entry \d+: put\(3n\) → 3n\n +entry \d+: put\(3n\) → 6n\n +entry \d+: put\(3n\) → 9n\n +state of actor "ann" on every correct replica after these commands: Purse \{ coins: 9n \}/,
    )
    expect(String(failure)).toContain(
      "smallest scenario that still fails: clients: 1, callers per client: 1; no faults",
    )
  })

  it.each([mode, primaryBackup({ replication: "synchronous" })])(
    "simulates `spanMs` of time, and by default enough in some worlds for timeouts to expire: $kind",
    (each) => {
      @Replicated({ name: "test/Reservation", version: 1, mode: each })
      class Reservation {
        untilMs = 0
        expired = 0

        @Command()
        renew(context: ActorContext): number {
          if (this.untilMs > 0 && context.now > this.untilMs) this.expired++
          this.untilMs = context.now + 600_000
          return this.expired
        }
      }
      const isFound = (options: Partial<SimulateOptions<Reservation>>): boolean =>
        failureOf(() =>
          simulate(Reservation, {
            commands: [(reservation) => reservation.renew()],
            invariants: { "none expires": ({ expired }) => expired === 0 },
            keys: ["a"],
            seeds: 3,
            ...options,
          }),
        ) !== undefined
      expect(isFound({ spanMs: 60_000 })).toBe(false)
      expect(isFound({ spanMs: 86_400_000 * 30 })).toBe(true)
      expect(isFound({ seeds: 10 })).toBe(true)
    },
  )

  it("checks a class that uses Date and Math.random", () => {
    @Replicated({ name: "test/Raffle", version: 1, mode })
    class Raffle {
      draws: Array<string> = []

      @Command()
      draw(): string {
        const draw = `${new Date().toString()} ${Math.random()}`
        this.draws.push(draw)
        return draw
      }
    }
    expect(() => simulate(Raffle, { commands: [(raffle) => raffle.draw()], seeds: 2 })).not.toThrow()
  })

  it("detects a class that depends on external state", () => {
    let calls = 0
    @Replicated({ name: "test/Outside", version: 1, mode })
    class Outside {
      seen = 0

      @Command()
      look(): number {
        this.seen = ++calls
        return this.seen
      }
    }
    expect(() => simulate(Outside, { commands: [(outside) => outside.look()], seeds: 3 })).toThrow(
      /look: Nondeterminism: .*ran twice/,
    )
  })

  it("runs a class in its own mode, with the mode's rules", () => {
    const alone = primaryBackup({ replication: "synchronous", replicas: 2, inSyncMin: 1 })
    @Replicated({ name: "test/Till", version: 1, mode: alone })
    class Till {
      coins = 0

      @Command()
      put(amount: number): number {
        this.coins += amount
        return this.coins
      }
    }
    const put: SimulateOptions<Till>["commands"] = [(till) => till.put(1)]
    const totals = simulate(Till, { commands: put, seeds: 4 })
    expect(totals.primaries["failovers"]).toBeGreaterThan(0)
    expect(totals.primaries["results lost in asynchronous failovers"] ?? 0).toBe(0)
  })

  it("rejects a class with asynchronous commands", () => {
    @Replicated({ name: "test/Waiting", version: 1, mode: primaryBackup({ replication: "synchronous" }) })
    class Waiting {
      @Command()
      async wait(): Promise<void> {
        await Promise.resolve()
      }
    }
    expect(() => simulate(Waiting, { commands: [(waiting) => waiting.wait()] })).toThrow(
      /Waiting.wait is asynchronous/,
    )
  })

  it("rejects a command generator that does not make exactly one call", () => {
    const none: SimulateOptions<Stock> = { commands: [() => Promise.resolve()] }
    expect(() => simulate(Stock, none)).toThrow(/make exactly one call with valid arguments.*made 0/)
    const two: SimulateOptions<Stock> = { commands: [(stock) => Promise.all([stock.left(), stock.left()])] }
    expect(() => simulate(Stock, two)).toThrow(/made 2/)
  })
})

describe("the loss window of an asynchronous group", () => {
  it("also covers queries that saw a command not yet acknowledged", () => {
    const run = runSeed(30_009_902, { mode: "primary-backup" })
    expect(run.failures).toEqual([])
    expect(run.judgement.primaries["results lost in asynchronous failovers"]).toBeGreaterThan(0)
  })
})

describe.each(SIMULATED_MODES)("a run of the $kind mode", ({ kind }) => {
  it("is fully determined by its scenario, even after a JSON round trip", () => {
    const scenario = generateScenario(7, { mode: kind })
    const again: typeof scenario = JSON.parse(JSON.stringify(scenario))
    const { traceHash } = runScenario(scenario)
    expect(runScenario(again).traceHash).toBe(traceHash)
    expect(runSeed(1, { mode: kind }).traceHash).not.toBe(traceHash)
  })
})

function failureOf(run: () => unknown): unknown {
  try {
    run()
  } catch (failure) {
    return failure
  }
  return undefined
}
