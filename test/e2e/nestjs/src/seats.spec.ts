import { deserialize, serialize } from "node:v8"
import { ActorError } from "lockstep"
import { createInMemoryClient, createTestContext, simulate } from "lockstep/testing"
import { Seats } from "./seats"

it("runs a class as a plain object", () => {
  const [seats, context] = [new Seats(), createTestContext()]
  expect([seats.book("ada", context), seats.book("grace", context)]).toEqual([1, 2])
  expect(() => seats.book("edsger", context)).toThrow(ActorError)
})

it("accepts values that Node created outside Jest's realm", async () => {
  const value = { at: new Date(1), names: new Set(["a"]), seats: new Map([[1n, [new Uint8Array([2])]]]) }
  expect(
    await createInMemoryClient([Seats])
      .actor(Seats, "a")
      .echo(deserialize(serialize(value))),
  ).toEqual(value)
})

it("detects commands that read the clock or a variable of their module", async () => {
  const seats = createInMemoryClient([Seats]).actor(Seats, "a")
  await expect(seats.readClock()).rejects.toMatchObject({ code: "Nondeterminism" })
  await seats.note("window")
  await expect(seats.countNotes()).rejects.toMatchObject({ code: "Nondeterminism" })
})

it("works with fake timers that leave Date alone", async () => {
  jest.useFakeTimers({ doNotFake: ["Date"] })
  try {
    expect(await createInMemoryClient([Seats]).actor(Seats, "a").book("ada")).toBe(1)
  } finally {
    jest.useRealTimers()
  }
})

it("stores fake dates, and guards commands under a fake clock", async () => {
  jest.useFakeTimers()
  try {
    const seats = createInMemoryClient([Seats]).actor(Seats, "a")
    expect([await seats.book("ada"), await seats.echo(new Date())]).toStrictEqual([1, new Date()])
    await expect(seats.readClock()).rejects.toMatchObject({ code: "Nondeterminism" })
  } finally {
    jest.useRealTimers()
  }
})

it("simulates commands that roll back", () => {
  const { seeds } = simulate(Seats, {
    commands: [(seats, random) => seats.book(random.pick(["ada", "grace", "edsger"]))],
    invariants: { "two seats": ({ taken }) => taken instanceof Map && taken.size <= 2 },
    seeds: 2,
  })
  expect(seeds).toBe(2)
}, 60_000)
