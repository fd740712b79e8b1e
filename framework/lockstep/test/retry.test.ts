import { expect, it, vi } from "@effect/vitest"
import { Effect, Fiber, Schedule } from "effect"
import { host, NoQuorum } from "lockstep"
import { type Development, develop } from "lockstep/develop"
import { type CallError, connect, type EffectActorClient } from "lockstep/effect"
import { afterAll, beforeAll, describe } from "vitest"
import { Purse } from "./actors.ts"

vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 })

let group: Development
beforeAll(async () => {
  group = await develop([Purse])
})
afterAll(() => group.close())

type Client = EffectActorClient<Purse>
type Ways = ReadonlyArray<
  readonly [string, (purse: Client) => Effect.Effect<number, CallError | Error>, number]
>

/** Retries for longer than the replicas are down. */
const again = { schedule: Schedule.spaced("200 millis"), times: 200 }

const WAYS: Ways = [
  ["by Effect.retry", (purse) => purse.put(1).pipe(Effect.retry(again)), 1],
  [
    "by Effect.retry, with the error made another one",
    (purse) =>
      purse.put(1).pipe(
        Effect.mapError(({ message }) => new Error(message)),
        Effect.retry(again),
      ),
    1,
  ],
  [
    "by Effect.retry, after a timeout",
    (purse) => purse.put(1).pipe(Effect.timeout("300 millis"), Effect.retry(again)),
    1,
  ],
  [
    "by Effect.retry, in a program that has other calls",
    (purse) =>
      Effect.gen(function* () {
        yield* purse.count()
        return yield* purse.put(1)
      }).pipe(Effect.retry(again)),
    1,
  ],
  [
    "by Effect.retry, in a program that has an error of its own",
    (purse) =>
      Effect.suspend(() => purse.put(1)).pipe(
        Effect.mapError((cause) => new Error("no coins today", { cause })),
        Effect.retry(again),
      ),
    1,
  ],
  [
    "by hand",
    (purse) => {
      const put = purse.put(1)
      const attempt: typeof put = Effect.catchTag(put, "NoQuorum", () => attempt)
      return attempt
    },
    1,
  ],
  [
    "by three fibers at once",
    (purse) => {
      const put = purse.put(1).pipe(Effect.retry(again))
      return Effect.map(Effect.all([put, put, put], { concurrency: "unbounded" }), (sums) =>
        Math.max(...sums),
      )
    },
    3,
  ],
  [
    "first by its error, and then once more for another command",
    (purse) => {
      const put = purse.put(1)
      return Effect.gen(function* () {
        let error: unknown = yield* put.pipe(Effect.catch((failed) => Effect.succeed(failed)))
        while (error instanceof NoQuorum) {
          const failed = error
          error = yield* Effect.promise(() =>
            client.promises.retry(failed).then(
              () => undefined,
              (cause: unknown) => cause,
            ),
          )
        }
        return yield* put
      })
    },
    2,
  ],
]

let client: Effect.Success<ReturnType<typeof connect>>

describe("an undecided command that is retried", () => {
  it.live("is executed once", () =>
    Effect.gen(function* () {
      client = yield* connect({ servers: group.servers, limits: { deadlineMs: 800 } })
      const purses = WAYS.map((_, i) => client.actor(Purse, `p${i}`))
      for (const purse of purses) yield* purse.put(0).pipe(Effect.retry(again)) // the machine may be busy
      const counting = client.actor(Purse, "counted").count()
      const [, second, third] = group.hosts
      yield* Effect.promise(() => Promise.all([second?.drain(), third?.drain()]))
      const paying = yield* Effect.forkChild(
        Effect.all(
          WAYS.map(([, way], i) => way(purses[i] as Client)), // one purse per strategy
          { concurrency: "unbounded" },
        ),
      )
      expect(yield* Effect.flip(counting)).toBeInstanceOf(NoQuorum)
      yield* Effect.sleep("2 seconds")
      const hosts = yield* Effect.promise(() =>
        Promise.all(
          ["r1", "r2"].map((replica) =>
            host({ servers: group.servers, actors: [Purse], replica, environment: "development" }),
          ),
        ),
      )
      yield* Effect.addFinalizer(() => Effect.promise(() => Promise.all(hosts.map((each) => each.drain()))))
      yield* Fiber.join(paying)
      const counts = yield* Effect.all(purses.map((purse) => purse.count().pipe(Effect.retry(again))))
      expect(Object.fromEntries(WAYS.map(([way], i) => [way, counts[i]]))).toEqual(
        Object.fromEntries(WAYS.map(([way, , wanted]) => [way, wanted])),
      )
      // A query is reissued, because resuming it would return the state at the time of the first send.
      yield* client.actor(Purse, "counted").put(5).pipe(Effect.retry(again))
      expect(yield* counting.pipe(Effect.retry(again))).toBe(5)
    }),
  )
})
