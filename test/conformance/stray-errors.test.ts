import { setTimeout as sleep } from "node:timers/promises"
import { runningUserCode } from "@lockstep/actor"
import type { ReplicationMode } from "@lockstep/replication"
import {
  type ActorContext,
  Command,
  type HostEvent,
  Query,
  Replicated,
  stateMachine,
  type primaryBackup,
} from "lockstep"
import { type Steps, Workflow, type WorkflowContext } from "lockstep"
import { describe, expect, it, vi } from "vitest"
import { HostGroup } from "../groups/hosts.ts"
import { errorOf } from "./bank.ts"
import { FOUR_MODES } from "./modes.ts"

// The test runner fails a file in which Node sees an unhandled rejection or an uncaught exception.

const soon = { timeout: 60_000 }
const never = new Promise<never>(() => undefined)
const reject = (text: string): true => Boolean(Promise.reject(new RangeError(text))) || true

/** Starts a group. `reports` lists the events about exceptions, each as its target and its text. */
async function start(actorClass: new () => object) {
  const events: Array<HostEvent> = []
  const group = await HostGroup.start([actorClass], { hosting: { onEvent: (event) => events.push(event) } })
  const reports = (): ReadonlyArray<string> =>
    events.flatMap((one) => ("target" in one && "error" in one ? `${one.target} ${one.error}` : []))
  const reported = (pattern: RegExp): Promise<void> =>
    vi.waitFor(() => expect(reports()).toContainEqual(expect.stringMatching(pattern)), soon)
  return { group, events, reported }
}

function carelessIn(mode: ReplicationMode) {
  @Replicated({ name: "Careless", version: 1, mode })
  class Careless {
    @Command()
    leave(): string {
      reject("left behind")
      return "done"
    }

    @Command()
    idle(): void {}

    @Query()
    peek(): string {
      reject("left by a query")
      return "seen"
    }
  }
  return Careless
}

describe.each(FOUR_MODES)("with %s", (_name, mode) => {
  it("a rejection that a call leaves behind is reported, also from a large batch", async () => {
    const Careless = carelessIn(mode)
    const { group, reported } = await start(Careless)
    await using _ = group
    await using client = await group.connect()
    const actor = client.actor(Careless, "a")
    const endOf = (call: Promise<string>): Promise<string> => call.catch(({ code }) => code)
    const [left, seen] = mode.traits.executes === "all" ? ["AsyncCommand", "AsyncCommand"] : ["done", "seen"]
    expect([await endOf(actor.leave()), await endOf(actor.peek())]).toEqual([left, seen])
    await reported(/^Careless\/leave .*left behind has failed.*RangeError: left behind/s)
    await reported(/^Careless\/peek .*left by a query/s)
    await Promise.all([...Array.from({ length: 30 }, () => actor.idle()), endOf(actor.leave())])
    expect(await endOf(actor.leave())).toBe(left)
  })
})

describe.each(FOUR_MODES.filter(([, { traits }]) => traits.executes !== "all"))("with %s", (_name, mode) => {
  it("a stray error fails a command that is still running, and is reported after its end", async () => {
    const socket = new Set<(error: Error) => void>()
    @Replicated({ name: "Waiter", version: 1, mode: mode as ReturnType<typeof primaryBackup> }) // all allow `async`
    class Waiter {
      @Command()
      async timer(): Promise<void> {
        setTimeout(() => JSON.parse("{"))
        await never
      }

      @Command()
      async query(): Promise<void> {
        void new Promise((_, fail) => socket.add(fail))
        await never
      }

      @Command()
      async late(): Promise<unknown> {
        await sleep(1)
        setTimeout(() => reject("too late"))
        return runningUserCode()
      }
    }
    const { group, reported } = await start(Waiter)
    await using _ = group
    await using client = await group.connect()
    const actor = client.actor(Waiter, "a")
    const [failed, next] = await Promise.all([errorOf(actor.timer()), actor.late()])
    expect(failed).toMatchObject({ code: "SyntaxError" })
    expect(next).toEqual({ kind: "command", type: "Waiter", key: "a", member: "late" })
    await reported(/^Waiter\/late .*too late/s)
    const queried = errorOf(actor.query())
    await vi.waitFor(() => expect(socket.size).toBe(1), soon)
    for (const fail of socket) fail(new TypeError("rejected from outside"))
    expect(await queried).toMatchObject({ code: "TypeError" })
  })
})

it("a state machine reports the rejections of its other code, and an effect's attempt fails by one", async () => {
  const attempts: Array<unknown> = []
  let isHosted = false
  @Replicated({
    name: "Order",
    version: 1,
    mode: stateMachine({ faults: 0, faultModel: "crash" }),
    messaging: true,
  })
  class Order {
    isReady = !isHosted || reject("constructor");

    @Workflow({ onFailure: "fail" })
    *place(context: WorkflowContext): Steps<unknown> {
      reject("workflow")
      yield* context.until(() => reject("condition"))
      try {
        yield* context.actor(Order, "b").note()
      } catch {
        // The handler is refused for its promise.
      }
      const charge = async (): Promise<void> => {
        await sleep(1)
        context.log.info("charging")
        attempts.push(runningUserCode())
        reject("the password is made-up")
        await never
      }
      return yield* context.run("charge", charge, { attempts: 2, backoff: 1 })
    }

    @Command()
    note(context: ActorContext): void {
      reject(context.key)
    }
  }
  const { group, events, reported } = await start(Order)
  await using _ = group
  await using client = await group.connect()
  isHosted = true
  const run = await client.actor(Order, "a").place()
  expect(await errorOf(run.result())).toMatchObject({ code: "RangeError", data: null })
  expect(JSON.stringify(await run.status())).not.toContain("password")
  expect(attempts).toMatchObject([{ kind: "effect", member: "place" }, { kind: "effect" }])
  expect(events.filter(({ event }) => event === "actor-log")).toMatchObject([{ message: "charging" }, {}])
  await reported(/^Order\/place RangeError: the password is made-up/)
  for (const kind of ["constructor", "workflow", "condition"])
    await reported(new RegExp(`RangeError: ${kind}`))
  await reported(/the handler Order\/note left behind/)
})
