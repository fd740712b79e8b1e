import { type ActorContext, Command, Replicated } from "@lockstep/actor"
import { stateMachine } from "@lockstep/replication"
import { simulate } from "@lockstep/testing"
import { expect, it } from "vitest"
import { z } from "zod"

class Point {
  readonly x: number

  constructor({ x }: { readonly x: number }) {
    this.x = x
  }

  distance(): number {
    return Math.abs(this.x)
  }
}
const Place = z.object({ x: z.number() }).transform((fields) => new Point(fields))

@Replicated({ name: "Courier", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Courier {
  travelled = 0
  stops = 0

  @Command({ args: [Place] })
  drive(to: Point): number {
    return (this.travelled += to.distance())
  }

  @Command({ args: [Place] })
  stop(at: Point, context: ActorContext): number {
    this.stops += at.distance() + (context.now < 0 ? 1 : 0)
    return this.stops
  }
}

it("simulates commands whose schemas transform arguments into class instances", () => {
  const totals = simulate(Courier, {
    commands: [
      (courier, random) => courier.drive(new Point({ x: random.integer(0, 9) })),
      (courier, random) => courier.stop(new Point({ x: random.integer(0, 9) })),
    ],
    seeds: 3,
  })
  expect(totals.answered).toBeGreaterThan(0)
})
