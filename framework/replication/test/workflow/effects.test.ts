import { encodeSettled, failureOutcome, type EffectAttempt, workflowRulesOf } from "@lockstep/actor"
import { ActorError, NESTING_DEPTH_MAX, OPERATOR_SOURCE, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { FlowWorld, outage } from "./flow-world.ts"
import { near, codeOf } from "./flow.ts"
import { applyReport, beginEffect, wakeEffect } from "../../src/outbox/open-effect.ts"

/** A world whose workflow has the result of one effect. */
function mailing(options: { attempts?: number; timeout?: number; backoff?: number } = {}): FlowWorld {
  return new FlowWorld({
    *main(context) {
      return yield* context.run("mail", () => "sent", options)
    },
  })
}

describe("an effect", () => {
  it("runs beside others, and all results arrive, live and on replay", () => {
    const world = new FlowWorld({
      *main(context) {
        const results = yield* context.all(["a", "b", "c"].map((name) => context.run(name, () => name)))
        yield* context.sleep(500)
        return results
      },
    })
    const id = world.start()
    expect(new Set(world.attempts.map(({ replica }) => replica)).size).toBe(3)
    for (const name of ["c", "a", "b"]) world.attempt(name).end()
    world.restart()
    world.advance(500)
    expect(world.result(id)).toEqual(["a", "b", "c"])
    expect(world.attempts).toHaveLength(3)
  })

  it("is not started again while a quick branch moves on beside it", () => {
    const world = new FlowWorld({
      *main(context) {
        function* quick() {
          for (const text of ["1", "2", "3"])
            yield* context.all([near(context).note(text), context.sleep(2000)])
        }
        return yield* context.all([context.run("slow", () => "done"), quick()])
      },
    })
    const id = world.start()
    world.advance(7000)
    expect([world.notes(), world.attempts.length]).toEqual([["1", "2", "3"], 1])
    world.attempt("slow").end()
    expect(world.result(id)).toEqual(["done", undefined])
  })

  it("gets no second attempt when other commands reach the actor", () => {
    const world = mailing()
    const id = world.start()
    for (let i = 0; i < 10; i++) world.call("set", "a", i)
    expect(world.attempts).toHaveLength(1)
    world.attempt("mail").end()
    expect(world.result(id)).toBe("sent")
  })

  it.each([
    { ends: "when it is aborted", endsAfterMs: 2000 },
    { ends: "never", endsAfterMs: 5000 },
  ])(
    "that loses a race against a sleep is aborted, and the sleep wins if it ends $ends",
    ({ ends, endsAfterMs }) => {
      const world = new FlowWorld({
        *main(context) {
          return yield* context.race([context.run("hang", outage, { timeout: 5000 }), context.sleep(2000)])
        },
      })
      const id = world.start()
      world.advance(2000)
      expect(world.attempts).toMatchObject([{ isAborted: true }])
      if (ends === "never") world.advance(3000)
      else world.attempt("hang").end()
      const { state, startedMs, endedMs } = world.status(id)
      expect([state, endedMs, world.attempts.length]).toEqual(["completed", startedMs + endsAfterMs, 1])
    },
  )

  it("passes from voter to voter with one id and growing pauses, until its attempts are used up", () => {
    const world = mailing({ attempts: 3, backoff: 1000 })
    const id = world.start()
    for (const pauseMs of [1000, 2000]) {
      const { length } = world.attempts
      world.attempt("mail").end(outage)
      world.advance(pauseMs - 500)
      expect(world.attempts).toHaveLength(length)
      world.advance(500)
      expect(world.status(id).waitsFor).toMatchObject([{ attempt: length + 1, error: "RangeError" }])
    }
    world.attempt("mail").end(outage)
    expect(world.status(id)).toMatchObject({ state: "failed", error: { code: "RangeError" } })
    expect(new Set(world.attempts.map(({ replica }) => replica)).size).toBe(3)
    expect(new Set(world.attempts.map((attempt) => attempt.id)).size).toBe(1)
  })

  it.each(["is down", "is stopping"])("passes on if its runner %s, which uses up no attempt", (how) => {
    const world = new FlowWorld({
      *main(context) {
        const mail = () => context.run("mail", () => "sent", { attempts: 1, timeout: 2000 })
        return yield* context.all([mail(), mail(), mail()])
      },
    })
    const absent = ReplicaId("r0")
    if (how === "is down") world.near.stop(absent)
    else world.near.node(absent).step({ _tag: "EffectsClosed" })
    const id = world.start()
    for (const { end } of world.attempts.splice(0)) end()
    world.advance(3500)
    expect(world.attempts).toMatchObject([{ attempt: 2 }])
    world.attempt("mail").end()
    expect(world.result(id)).toEqual(["sent", "sent", "sent"])
    world.near.start(absent)
  })

  it("runs again with the same id after its runner has restarted", () => {
    const world = mailing()
    const id = world.start()
    world.restart()
    world.advance(500)
    const [first, second] = world.attempts
    expect(second).toMatchObject({ id: first?.id, attempt: 2 })
    second?.end()
    expect(world.result(id)).toBe("sent")
  })

  it.each([0, 4000])("that ends its replicas uses up its attempts, with restarts after %i ms", (pauseMs) => {
    const world = mailing({ attempts: 3 })
    const id = world.start()
    for (let deaths = 0; deaths < world.attempts.length && deaths < 9; deaths++) {
      const { replica } = world.attempt("mail")
      world.near.stop(replica)
      world.advance(pauseMs)
      world.near.start(replica)
      world.advance(500)
    }
    expect(world.attempts).toHaveLength(3)
    expect(world.status(id)).toMatchObject({ state: "failed", error: { code: "ReplicaEnded" } })
  })

  it("is not used up by another one that ends every replica on which it runs", () => {
    const world = new FlowWorld({
      *main(context) {
        const names = ["killer", ...Array.from({ length: 6 }, () => "mail")]
        return yield* context.all(
          names.map((name) => codeOf(context.run(name, () => "sent", { attempts: 4 }))),
        )
      },
    })
    const id = world.start()
    for (let round = 0; round < 40; round++) {
      const running = world.attempts.splice(0)
      const dead = running.find(({ name }) => name === "killer")?.replica
      if (dead !== undefined) world.near.restart(dead)
      for (const { replica, end } of running) if (replica !== dead) end()
      world.advance(250)
    }
    expect(world.result(id)).toEqual(["ReplicaEnded", ...Array.from({ length: 6 }, () => "sent")])
  })

  it("keeps the meaning of a claim and of silence under the rules of version 3", () => {
    const policy = { attempts: 1, timeoutMs: 5000, backoffMs: 0 }
    const voter = ReplicaId("r0")
    const clock = { nowMs: 0, voters: [voter], rules: workflowRulesOf(3) }
    const assigned = beginEffect(1, policy, clock)
    const claim = { token: "", step: 1, attempt: 1, kind: "claim", outcome: new Uint8Array() } as const
    const later = { ...clock, nowMs: 3000 }
    expect(wakeEffect(assigned, later)).toMatchObject({ phase: "assigned", attempt: 2, failures: 0 })
    expect(applyReport(assigned, voter, claim, later)).toEqual({ ...assigned, phase: "claimed", dueMs: 5000 })
  })

  it("shares one replay with the effects beside it, and gets a new one for a repetition", () => {
    let executions = 0
    const world = new FlowWorld({
      *main(context) {
        const own = ++executions
        yield* context.all(Array.from({ length: 30 }, () => context.run("mail", () => own)))
      },
    })
    world.start()
    const replays = new Set(world.attempts.map(({ effect }) => effect({} as EffectAttempt)))
    expect([world.attempts.length, replays.size]).toEqual([30, 3])
    const { id } = world.attempt("mail")
    for (let left = 3; left > 0; left--) {
      world.attempt("mail").end(outage)
      world.advance(900)
    }
    expect(world.attempt("mail")).toMatchObject({ id, attempt: 4 })
    expect(replays).not.toContain(world.attempt("mail").effect({} as EffectAttempt))
  })

  it("that has ended does not run again while its runner reads the log entry by entry", () => {
    const world = mailing()
    world.start()
    const { replica, end } = world.attempt("mail")
    end()
    world.near.node(replica).lose()
    world.near.restart(replica)
    while (world.near.node(replica).isBehind) world.near.read(replica, 1)
    world.run()
    expect(world.attempts).toHaveLength(1)
  })

  it("is not repeated when the append of its result is lost, but the append is", () => {
    const world = mailing()
    const id = world.start()
    world.near.log.late = []
    world.attempt("mail").end()
    world.near.log.late = undefined
    expect(world.row(id).state).toBe("running")
    world.advance(1000)
    expect([world.result(id), world.attempts.length]).toEqual(["sent", 1])
  })

  it.each([
    { semantics: 5, isMatch: true },
    { semantics: 4, isMatch: false },
  ])(
    "fails a run of rules $semantics with an instance of the class of its code: $isMatch",
    ({ semantics, isMatch }) => {
      class Declined extends ActorError {
        static readonly code = "Declined"
      }
      const seen = new Set<boolean>()
      const world = new FlowWorld({
        *main(context) {
          try {
            yield* context.run("pay", () => {
              throw new Declined(Declined.code)
            })
          } catch (error) {
            seen.add(error instanceof Declined)
          }
          yield* context.sleep(500)
        },
      })
      world.useRules(semantics)
      const id = world.start()
      world.attempt("pay").end()
      world.useRules(5)
      world.restart()
      world.advance(500)
      expect([world.row(id).state, ...seen]).toEqual(["completed", isMatch])
    },
  )

  it("gives the workflow the same error live and on replay, if it throws one of the author's class", () => {
    class Declined extends ActorError {
      readonly extra = "lost"
    }
    const seen: Array<unknown> = []
    const world = new FlowWorld({
      *main(context) {
        try {
          yield* context.run("pay", () => {
            throw new Declined("Declined", { at: new Date(5) })
          })
        } catch (error) {
          const { constructor, code, data, message } = error as ActorError
          seen.push({ constructor, code, data, message, hasExtra: "extra" in (error as object) })
        }
        yield* context.sleep(500)
      },
    })
    world.start()
    world.attempt("pay").end()
    const { length } = seen
    world.restart()
    world.advance(500)
    expect(seen.length).toBeGreaterThan(length)
    const data = { at: new Date(5) }
    for (const error of seen)
      expect(error).toEqual({
        constructor: ActorError,
        code: "Declined",
        data,
        message: "Declined",
        hasExtra: false,
      })
  })
})

describe("a report of an effect", () => {
  it.each([
    { order: "a success, then a failure", state: "completed" },
    { order: "a failure, then a success", state: "failed" },
  ])("counts if it is the first in the log, of $order", ({ state }) => {
    const world = new FlowWorld({
      *main(context) {
        const mail = context.run("mail", () => "sent")
        yield* context.all([context.sleep(500), mail])
      },
    })
    const id = world.start()
    const outcomes = [encodeSettled({ value: 1 }), failureOutcome("Bounced", "")]
    for (const outcome of state === "failed" ? outcomes.toReversed() : outcomes)
      world.report(`replica.${world.attempt("mail").replica}`, id, { step: 2, outcome })
    world.advance(500)
    expect(world.status(id).state).toBe(state)
  })

  it("counts from an earlier attempt that succeeds after its timeout", () => {
    const world = mailing({ timeout: 2000 })
    const id = world.start()
    world.advance(2500)
    const [first, second] = world.attempts
    first?.end(() => "first")
    expect([world.result(id), second?.isAborted]).toEqual(["first", true])
  })

  it("is ignored from a voter that was not assigned, a stranger, a client and an operator", () => {
    const world = mailing({ attempts: 1 })
    const id = world.start()
    const before = world.row(id)
    const others = world.near.names.filter((name) => name !== world.attempt("mail").replica)
    for (const source of [
      ...others.map((name) => `replica.${name}`),
      "replica.r9",
      "client.c",
      OPERATOR_SOURCE,
    ])
      for (const kind of ["final", "retry", "claim"] as const) world.report(source, id, { kind })
    expect(world.row(id)).toEqual(before)
    world.report(`replica.${world.attempt("mail").replica}`, id, {})
    expect(world.result(id)).toBe("reported")
  })

  it("is ignored from the runner if it is malformed, too large, or about a step that is no effect", () => {
    const world = new FlowWorld({
      *main(context) {
        yield* context.all([context.run("mail", () => "sent"), context.sleep("1 day")])
      },
    })
    const id = world.start()
    const before = world.row(id)
    const source = `replica.${world.attempt("mail").replica}`
    const valid = encodeSettled({ value: "x".repeat(60_000) })
    const large = Buffer.concat([Uint8Array.of(1), valid.subarray(1), valid.subarray(1)])
    const malformed = [[], [0], [9], [2, 200, 0], [3, 0, 0], [...encodeSettled({ value: 1 }), 0]]
    for (const outcome of [...malformed.map((bytes) => Uint8Array.from(bytes)), large])
      for (const kind of ["final", "retry"] as const) world.report(source, id, { kind, outcome })
    for (const report of [{ step: 0 }, { step: 2 }, { token: "" }, { kind: "retry", attempt: 2 } as const])
      world.report(source, id, report)
    expect(world.row(id)).toEqual(before)
  })

  it("stops no replica if its result is nested as deeply as the encoding allows", () => {
    const world = mailing()
    const id = world.start()
    let nested: unknown = 1
    for (let depth = 0; depth < NESTING_DEPTH_MAX; depth++) nested = [nested]
    world.attempt("mail").end(() => nested)
    expect(world.status(id)).toMatchObject({ state: "completed", error: { code: "ResultUnsupported" } })
  })
})
