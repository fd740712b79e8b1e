import { decodeSettled, dependency, type EffectAttempt, Injector, provide } from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import { afterEach, beforeEach, expect, it, vi } from "vitest"
import { EffectRunner } from "../../src/effects/effect-runner.ts"

beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

const Rate = dependency<number>("rate")
const origin = { run: "run", type: "Order", member: "pay", key: "a", trace: "" }

/** Asks a new runner for one attempt. `ends` collects its reports, and `kinds` its observations. */
function start(effect: (attempt: EffectAttempt) => unknown, timeoutMs = 1000) {
  const [ends, kinds]: [Array<object>, Array<string>] = [[], []]
  const runner = new EffectRunner({
    injector: new Injector([provide(Rate, 7)]),
    observe: () => ({
      run: (call) => call(),
      log: () => undefined,
      end: ({ kind }) => void kinds.push(kind),
    }),
    onStray: () => undefined,
  })
  const run = (): void =>
    runner.run(
      { _tag: "RunEffect", id: "t-1", attempt: 2, name: "charge", effect, timeoutMs, origin },
      ({ isFinal, outcome }) => {
        const settled = decodeSettled(outcome)
        ends.push({
          isFinal,
          ...("value" in settled ? settled : { code: settled.error.code, data: settled.error.data }),
        })
      },
    )
  run()
  return { runner, run, ends, kinds }
}

function throwing(error: unknown): () => never {
  return () => {
    throw error
  }
}

it("calls the effect after the step, with its id, its number and the replica's dependencies", async () => {
  const effect = vi.fn<(attempt: EffectAttempt) => unknown>(({ id, attempt, inject }) => [
    id,
    attempt,
    inject(Rate),
  ])
  const { ends } = start(effect)
  expect(effect).not.toHaveBeenCalled()
  await vi.runAllTimersAsync()
  expect(ends).toEqual([{ isFinal: true, value: ["t-1", 2, 7] }])
})

it.each<[string, () => unknown, object]>([
  ["an ActorError", throwing(new ActorError("Declined")), { isFinal: true, code: "Declined" }],
  [
    "only the name of another error",
    throwing(new TypeError("secret")),
    { isFinal: false, code: "TypeError", data: null },
  ],
  ["a thrown text", throwing("no"), { isFinal: false, code: "NonError", data: null }],
  ["a thrown value without a text", throwing(Object.create(null)), { isFinal: false, code: "NonError" }],
  ["a result that is not data", () => new Response(""), { isFinal: true, code: "ResultUnsupported" }],
  ["a result that is too large", () => "x".repeat(70_000), { isFinal: true, code: "ResultTooLarge" }],
  [
    "a result whose getter throws",
    () => Object.defineProperty({}, "a", { enumerable: true, get: throwing(new Error("no")) }),
    { isFinal: true, code: "ResultUnsupported" },
  ],
])("reports %s", async (_, effect, end) => {
  const { ends } = start(effect)
  await vi.runAllTimersAsync()
  expect(ends).toMatchObject([end])
})

it.each([1000, 40 * 86_400_000])(
  "times out after %i ms although the effect ignores its signal",
  async (ms) => {
    const late = Promise.withResolvers<void>()
    const signals: Array<AbortSignal> = []
    const { ends, kinds } = start(({ signal }) => signals.push(signal) && late.promise, ms)
    await vi.advanceTimersByTimeAsync(ms - 1)
    expect(ends).toEqual([])
    await vi.advanceTimersByTimeAsync(1)
    late.reject(new Error("too late"))
    await vi.runAllTimersAsync()
    expect(ends).toMatchObject([{ isFinal: false, code: "TimedOut" }])
    expect([signals[0]?.aborted, kinds]).toEqual([true, ["failed"]])
  },
)

it("awaits an aborted attempt, which may still succeed", async () => {
  const { runner, ends } = start(
    ({ signal }) => new Promise((resolve) => signal.addEventListener("abort", () => resolve("charged"))),
  )
  await vi.advanceTimersByTimeAsync(1)
  runner.abort("t-1")
  await vi.runAllTimersAsync()
  expect(ends).toEqual([{ isFinal: true, value: "charged" }])
})

it("gives up a hanging attempt when it closes, and starts no other", async () => {
  const effect = vi.fn<() => unknown>(() => new Promise(() => undefined))
  const { runner, run, ends, kinds } = start(effect)
  await vi.advanceTimersByTimeAsync(1)
  runner.close()
  run()
  expect(vi.getTimerCount()).toBe(0)
  await vi.runAllTimersAsync()
  const stopped = { isFinal: false, code: "AbortError", data: "the replica is stopping" }
  expect(ends).toEqual([stopped, stopped])
  expect([effect.mock.calls.length, kinds]).toEqual([1, ["aborted"]])
})
