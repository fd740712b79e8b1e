import { type GuardExemptCallHandler, determinismGuard } from "@lockstep/actor"
import { beforeAll, beforeEach, describe, expect, it } from "vitest"

/** Reads the clock, as an SDK object does. Instances share a prototype but no state. */
class Watch {
  readonly laps: Array<number> = []

  lap(name: string): this {
    this.laps.push(Date.now() + name.length)
    return this
  }

  twice(name: string): this {
    return this.lap(name).lap(name)
  }
}

const earlier = new Watch()
const calls: Array<{ readonly isSilent: boolean; readonly args: ReadonlyArray<unknown> }> = []
const instead: GuardExemptCallHandler = ({ self, args, isSilent, original }) => {
  calls.push({ isSilent, args })
  return isSilent ? self : original()
}

const inCommand = <Result>(run: () => Result): Result => {
  determinismGuard.enter(() => "a test")
  try {
    return run()
  } finally {
    expect(determinismGuard.leave()).toBeUndefined()
  }
}

beforeAll(() => {
  determinismGuard.install()
  determinismGuard.admit(new Watch(), ["lap", "twice"], instead)
  determinismGuard.admit(new Watch(), ["lap", "twice"], instead)
})
beforeEach(() => {
  calls.length = 0
})

describe("a method exempt from the determinism guard", () => {
  it("runs unguarded, also on an existing instance, without failing the command", () => {
    inCommand(() => expect(earlier.lap("one")).toBe(earlier))
    expect(earlier.laps).toHaveLength(1)
    expect(calls).toEqual([{ isSilent: false, args: ["one"] }])
  })

  it("is wrapped only once", () => {
    const wrapped = Object.getOwnPropertyDescriptor(Watch.prototype, "lap")?.value as unknown
    determinismGuard.admit(earlier, ["lap"], instead)
    expect(Object.getOwnPropertyDescriptor(Watch.prototype, "lap")?.value).toBe(wrapped)
  })

  it("bypasses the handler outside commands", () => {
    expect(new Watch().lap("one").laps).toHaveLength(1)
    expect(calls).toEqual([])
  })

  it("may call other exempt methods as part of the same call", () => {
    const watch = new Watch()
    inCommand(() => watch.twice("two"))
    expect(watch.laps).toHaveLength(2)
    expect(calls).toHaveLength(1)
  })

  it("is marked silent only inside silently(), even if the callback throws", () => {
    const watch = new Watch()
    inCommand(() => {
      expect(() =>
        determinismGuard.silently(() => {
          expect(watch.lap("silent")).toBe(watch)
          throw new Error("thrown")
        }),
      ).toThrow("thrown")
      watch.lap("told")
    })
    determinismGuard.silently(() => watch.lap("outside of a command"))
    expect(calls.map(({ isSilent }) => isSilent)).toEqual([true, false, true])
    expect(watch.laps).toHaveLength(1)
  })

  it("leaves the guard active when it throws", () => {
    class Broken {
      lap(): never {
        throw new Error("broken")
      }
    }
    determinismGuard.admit(new Broken(), ["lap"], ({ original }) => original())
    determinismGuard.enter(() => "a test")
    expect(() => new Broken().lap()).toThrow("broken")
    expect(() => Date.now()).toThrow("Date.now")
    expect(determinismGuard.leave()?.call).toBe("Date.now")
  })

  it("is left unchanged if it cannot be wrapped", () => {
    const frozen = Object.freeze({ lap: () => 1 })
    expect(() => determinismGuard.admit(frozen, ["lap", "nothing"], instead)).not.toThrow()
    expect(frozen.lap()).toBe(1)
  })
})
