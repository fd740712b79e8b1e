import * as ours from "lockstep"
import * as ourAdmin from "lockstep/admin"
import * as ourEffects from "lockstep/effect"
import * as ourTests from "lockstep/testing"
import { beforeAll, describe, expect, it, vi } from "vitest"

// Loads a second copy of Lockstep, as in a service whose actor module bundles or installs its own copy.
let theirs: Readonly<Record<string, unknown>>
let host: typeof import("lockstep/develop")

beforeAll(async () => {
  vi.resetModules()
  host = await import("lockstep/develop")
  theirs = {
    ...(await import("lockstep/effect")),
    ...(await import("lockstep")), // overrides the Effect `connect`
    ...(await import("lockstep/admin")),
    ...(await import("lockstep/testing")),
  }
})

type ErrorClass = abstract new (...args: never) => Error

const errors = Object.entries({ ...ours, ...ourAdmin, ...ourEffects, ...ourTests }).flatMap(
  ([name, value]: [string, unknown]) =>
    typeof value === "function" && value.prototype instanceof Error
      ? [[name, value as ErrorClass] as const]
      : [], // checked just above
)

/** Creates an error of `errorClass` without calling its constructor. */
function errorOf(errorClass: unknown): unknown {
  const { prototype } = errorClass as ErrorClass
  return Object.setPrototypeOf(new Error("of another copy"), prototype)
}

describe("an error from another copy of Lockstep", () => {
  it.each(errors)("is an instance of the matching class %s, and of no unrelated class", (name, ourClass) => {
    const error = errorOf(theirs[name])
    expect(theirs[name]).not.toBe(ourClass)
    const matching = errors.flatMap(([other, errorClass]) => (error instanceof errorClass ? [other] : []))
    const isOfCall = ourClass.prototype instanceof ours.LockstepError
    expect(matching.toSorted()).toEqual((isOfCall ? ["LockstepError", name] : [name]).toSorted())
  })

  it("is not an instance of a user's subclass, unlike that subclass's own errors", () => {
    class SeatTaken extends ours.ActorError<"SeatTaken"> {}
    class Refused extends SeatTaken {}
    const error = new Refused("SeatTaken")
    expect([error instanceof Refused, error instanceof SeatTaken, error instanceof ours.ActorError]).toEqual([
      true,
      true,
      true,
    ])
    expect(new ours.ActorError("SeatTaken") instanceof SeatTaken).toBe(false)
    expect((errorOf(theirs["ActorError"]) as Error) instanceof SeatTaken).toBe(false)
    expect((error as Error) instanceof (theirs["ActorError"] as ErrorClass)).toBe(true)
  })

  it("is an instance of the subclass that declares its code, unless it is an exception or a defect", () => {
    class TooLittle extends ours.ActorError {
      static readonly code = "TooLittle"
    }
    class FarTooLittle extends TooLittle {}
    const Theirs = theirs["ActorError"] as typeof ours.ActorError // same sources
    const { code } = TooLittle
    expect(new Theirs(code)).toBeInstanceOf(TooLittle)
    expect(new Theirs(code)).not.toBeInstanceOf(FarTooLittle)
    const others = [
      new Theirs("Closed"),
      new Theirs({ code, isException: true }),
      new Theirs({ code, isDefect: true }),
    ]
    for (const other of [...others, { code }, null]) expect(other).not.toBeInstanceOf(TooLittle)
  })
})

@ours.Replicated({
  name: "copies/Seats",
  version: 1,
  mode: ours.stateMachine({ faults: 1, faultModel: "byzantine" }),
})
class Seats {
  free = 1

  @ours.Command()
  book(): number {
    if (this.free === 0) throw new ours.ActorError("FullyBooked")
    return (this.free -= 1)
  }
}

describe("a class decorated by one copy of Lockstep", () => {
  it("can be hosted by another copy, and its errors pass `instanceof`", async () => {
    await using group = await host.develop([Seats])
    const connect = theirs["connect"] as typeof ours.connect // same sources
    await using client = await connect({ servers: group.servers })
    const seats = client.actor(Seats, "matinee")
    expect(await seats.book()).toBe(0)
    await expect(seats.book()).rejects.toBeInstanceOf(ours.ActorError)
  })
})
