import { type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { ActorError, type Outcome } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { mode, returned, Stage, START_MS } from "./stage.ts"

class Failed extends ActorError {
  static readonly code = "Failed"
}

@Replicated({ name: "Raffle", version: 1, mode, onError: "rollback" })
class Raffle {
  draws: Array<number> = []

  @Command()
  draw(): number {
    this.draws.push(Math.random(), Date.now())
    return this.draws.at(-2) ?? 0
  }

  /** Catches the guard's error, so that only the rules decide what the state becomes. */
  @Query()
  peek(): void {
    try {
      this.draws.push(Date.now())
    } catch {
      this.draws.push(0)
    }
  }

  @Command()
  fail(): void {
    this.draws.push(Math.random())
    throw new ActorError("Failed")
  }

  @Query()
  read(): ReadonlyArray<number> {
    return this.draws
  }

  @Query()
  uuidAfter(draws: number, context: ActorContext): string {
    for (let i = 0; i < draws; i++) Math.random()
    return context.uuid()
  }

  @Query()
  clocks(): ReadonlyArray<unknown> {
    return [Date.now(), new Date().getTime(), Date(), new Intl.DateTimeFormat().format()]
  }

  @Query()
  lazy(): unknown {
    return new Proxy([0], { get: (list, name) => (name === "0" ? Date.now() : Reflect.get(list, name)) })
  }

  @Query()
  recognises(): boolean {
    return new ActorError("Failed") instanceof Failed
  }

  @Command()
  leave(how: string): void {
    if (how === "kill") process.kill(0, 0) // signal 0 only checks that a process exists
    else uptimeOfLibrary()
  }
}

function uptimeOfLibrary(): number {
  return process.uptime()
}

describe.each(["guarded", "checked"] as const)("in %s mode", (determinism) => {
  const stage = (): Stage => new Stage(determinism, Raffle)

  it("Date and Intl read the time of the log", () => {
    const text = "Tue Nov 14 2023 22:13:20 GMT+0000 (Coordinated Universal Time)"
    expect(stage().call(Raffle, "clocks")).toEqual(returned([START_MS + 1, START_MS + 1, text, "11/14/2023"]))
  })

  it("code that runs while a result is encoded reads the time of the log too", () => {
    expect(stage().call(Raffle, "lazy")).toEqual(returned([START_MS + 1]))
  })

  it("Math.random is equal on all replicas, and differs between commands", () => {
    const drawsOf = (one: Stage): ReadonlyArray<Outcome> => [
      one.call(Raffle, "draw"),
      one.call(Raffle, "draw"),
    ]
    const draws = drawsOf(stage())
    expect(drawsOf(stage())).toEqual(draws)
    expect(draws[0]).toEqual(returned(expect.any(Number)))
    expect(draws[1]).not.toEqual(draws[0])
  })

  it("Math.random does not shift the context's stream", () => {
    expect(stage().call(Raffle, "uuidAfter", 3)).toEqual(stage().call(Raffle, "uuidAfter", 0))
  })

  it("a rollback replays the same times and random numbers", () => {
    const one = stage()
    for (let i = 0; i < 3; i++) one.call(Raffle, "draw")
    const before = one.call(Raffle, "read")
    one.call(Raffle, "fail")
    expect(one.call(Raffle, "read")).toEqual(before)
  })

  it("an entry under rules 3 has no clock", () => {
    const one = Object.assign(stage(), { semantics: 3 })
    expect(one.call(Raffle, "clocks")).toMatchObject({
      reason: "Nondeterminism",
      detail:
        'Raffle("alice").clocks at 1 called Date.now, which differs from replica to replica: use context.now',
    })
  })

  it("instanceof compares the codes of errors from rules 5", () => {
    const outcomes = [4, 5].map((semantics) =>
      Object.assign(stage(), { semantics }).call(Raffle, "recognises"),
    )
    expect(outcomes).toEqual([returned(false), returned(true)])
  })

  it("a command cannot signal a process", () => {
    expect(stage().call(Raffle, "leave", "kill")).toMatchObject({
      detail: expect.stringContaining("process.kill"),
    })
  })

  it("the operator learns the file and line of a violation, and the voted text has neither", () => {
    const one = stage()
    expect(JSON.stringify(one.call(Raffle, "leave", "uptime"))).toMatch(
      /^(?!.*ambient).*called process.uptime/,
    )
    const stack = expect.stringMatching(/uptimeOfLibrary.*ambient\.test\.ts:\d+/)
    expect(one.actors.takeUncaught()).toEqual([
      { target: "Raffle/leave", seq: 1, error: expect.objectContaining({ stack }) },
    ])
  })
})

it("a rollback replays each call under the rules of its own entry", () => {
  const stage = Object.assign(new Stage("guarded", Raffle), { semantics: 3 })
  stage.call(Raffle, "draw")
  stage.semantics = 4
  stage.call(Raffle, "draw")
  stage.semantics = 3
  stage.call(Raffle, "peek")
  stage.semantics = 4
  const before = stage.call(Raffle, "read")
  stage.call(Raffle, "fail")
  expect(stage.call(Raffle, "read")).toEqual(before)
  expect(before).toEqual(returned([expect.any(Number), START_MS + 2, 0]))
})
