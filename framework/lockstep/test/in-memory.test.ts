import { describe, expect, it, vi } from "@effect/vitest"
import { ConfigProvider, Duration, Effect, Layer } from "effect"
import { TestClock } from "effect/testing"
import {
  type ActorClass,
  type ActorContext,
  ActorError,
  Command,
  LogUnavailable,
  primaryBackup,
  Query,
  Replicated,
  stateMachine,
} from "lockstep"
import { develop } from "lockstep/develop"
import { type CallError, ConnectError, type EffectActorClient, Lockstep } from "lockstep/effect"

vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 })

/** Covers every way in which a call can succeed or fail. */
class Behaviour {
  notes: Array<string> = []
  since = new Date(0)

  @Command()
  note(text: string, times: bigint): ReadonlyMap<string, bigint> {
    this.notes.push(text)
    return new Map([[text, times * 2n]])
  }

  @Query()
  read(): ReadonlyArray<string> {
    return this.notes
  }

  @Query()
  readAndChange(): number {
    return this.notes.push("read")
  }

  @Command()
  refuse(): void {
    throw new ActorError("Refused", { notes: this.notes.length })
  }

  @Command()
  fail(): number {
    return (undefined as unknown as { readonly length: number }).length
  }

  @Command()
  keepFunction(): void {
    Object.assign(this, { since: () => 0 })
  }

  @Command()
  returnFunction(): unknown {
    return () => 0
  }

  @Command()
  whoAmI(context: ActorContext): string {
    return context.key
  }
}

@Replicated({ name: "test/Voted", version: 1, mode: stateMachine({ faults: 1, faultModel: "crash" }) })
class Voted extends Behaviour {
  @Command()
  ask(): number {
    return performance.now()
  }
}

@Replicated({ name: "test/Once", version: 1, mode: primaryBackup({ replication: "synchronous" }) })
class Once extends Behaviour {
  @Command()
  async ask(): Promise<string> {
    await new Promise((resolve) => setTimeout(resolve, 5))
    this.notes.push("asked")
    return this.notes.join()
  }
}

/** Runs every kind of call and returns the outcomes by name. */
function everything(actorClass: ActorClass<Behaviour & { ask(): unknown }>) {
  return Effect.gen(function* () {
    const service = yield* Lockstep
    const actor: EffectActorClient<Behaviour & { ask(): unknown }> = service.actor(actorClass, "a")
    const keyed = (idempotencyKey: string): typeof actor => service.actor(actorClass, "a", { idempotencyKey })
    const calls: Readonly<Record<string, Effect.Effect<unknown, CallError>>> = {
      note: actor.note("one", 2n),
      "note of a wrong type": actor.note(3 as never, 2n),
      "note without an argument": (
        actor.note as unknown as (text: string) => Effect.Effect<unknown, CallError>
      )("one"),
      read: actor.read(),
      readAndChange: actor.readAndChange(),
      refuse: actor.refuse(),
      fail: actor.fail(),
      keepFunction: actor.keepFunction(),
      returnFunction: actor.returnFunction(),
      whoAmI: actor.whoAmI(),
      ask: actor.ask(),
      both: Effect.all([actor.ask(), actor.note("two", 1n)], { concurrency: "unbounded" }),
      "note with an idempotency key": keyed("order-17").note("three", 1n),
      "the same once more": keyed("order-17").note("three", 1n),
      "another note with that key": keyed("order-17").note("four", 1n),
      "an idempotency key that is none": keyed("").note("four", 1n),
      "read at the end": actor.read(),
      "another actor": service.actor(actorClass, "b").read(),
      "an empty key": service.actor(actorClass, "").read(),
    }
    const ends: Record<string, unknown> = {}
    for (const [name, call] of Object.entries(calls)) {
      const end = yield* Effect.result(call)
      ends[name] = end._tag === "Success" ? end.success : wordsOf(end.failure)
    }
    return ends
  })
}

/** Reduces an error to comparable fields: drops log positions and the process-local cause. */
function wordsOf({ _tag, tookEffect, message, ...others }: CallError): object {
  const data = "data" in others ? others.data : undefined
  return JSON.parse(JSON.stringify({ _tag, tookEffect, message, data }).replaceAll(/ at \d+/g, ""))
}

/** Provides `env` as the configuration source. */
function environment(env: Record<string, string>): Layer.Layer<never> {
  return ConfigProvider.layer(ConfigProvider.fromEnv({ env }))
}

describe("an in-memory group", () => {
  it.live.each<readonly [string, ActorClass<Behaviour & { ask(): unknown }>]>([
    ["replicas vote", Voted],
    ["there is a primary", Once],
  ])("behaves like a real group if %s", ([, actorClass]) =>
    Effect.gen(function* () {
      const real = yield* Effect.acquireRelease(
        Effect.promise(() => develop([actorClass])),
        (group) => Effect.promise(() => group.close()),
      )
      const expected = yield* everything(actorClass).pipe(
        Effect.provide(
          Lockstep.layerConfig().pipe(Layer.provide(environment({ LOCKSTEP_SERVERS: real.servers }))),
        ),
      )
      const found = yield* everything(actorClass).pipe(Effect.provide(Lockstep.layerTest([actorClass])))
      expect(found).toEqual(expected)
      expect(expected["note"]).toEqual(new Map([["one", 4n]]))
      expect(String(expected["read at the end"]).match(/three|four/g)).toEqual(["three"])
    }),
  )

  it.effect(
    "starts empty with each layer, rejects classes it does not host, and exposes an actor's exception",
    () =>
      Effect.gen(function* () {
        const { actor } = yield* Lockstep
        expect(yield* actor(Voted, "a").read()).toEqual([])
        yield* actor(Voted, "a").note("one", 1n)
        expect(yield* Effect.flip(actor(Timed, "t").now())).toMatchObject({ _tag: "InvalidArgument" })
        expect((yield* Effect.flip(actor(Voted, "a").fail())).cause).toBeInstanceOf(TypeError)
      }).pipe(Effect.provide(Lockstep.layerTest([Voted])), Effect.repeat({ times: 1 })),
  )

  it.effect.each<readonly [string, ActorClass<Behaviour>, string]>([
    ["replicas vote", Voted, "NoQuorum"],
    ["there is a primary", Once, "OutcomeUnknown"],
  ])("leaves calls undecided as configured, and executes each once, if %s", ([, actorClass, tag]) =>
    Effect.gen(function* () {
      const { actor, retry } = yield* Lockstep
      const notes = actor(actorClass, "a")
      yield* notes.note("by Effect.retry", 1n).pipe(Effect.retry({ times: 2 }))
      const error = yield* Effect.flip(notes.note("by its error", 1n))
      if (error._tag !== "NoQuorum" && error._tag !== "OutcomeUnknown") throw error
      expect(error._tag).toBe(tag)
      expect((yield* Effect.flip(retry(error)))._tag).toBe(tag)
      expect(yield* retry(error)).toEqual(new Map([["by its error", 2n]]))
      expect(yield* notes.read()).toEqual(["by Effect.retry", "by its error"])
    }).pipe(
      Effect.provide(
        Lockstep.layerTest([actorClass], {
          isUndecided: ({ method, attempt }) => method === "note" && attempt < 3,
        }),
      ),
    ),
  )

  it.effect("uses the test clock", () =>
    Effect.gen(function* () {
      const { actor } = yield* Lockstep
      yield* TestClock.adjust(Duration.hours(2))
      expect(yield* actor(Timed, "t").now()).toBe(7_200_000)
    }).pipe(Effect.provide(Lockstep.layerTest([Timed]))),
  )
})

describe("a client configured from the environment", () => {
  const failure = (env: Record<string, string>) =>
    Effect.flip(Effect.provide(Lockstep, Lockstep.layerConfig().pipe(Layer.provide(environment(env)))))

  it.live("names a missing setting, and fails if the configured server is unreachable", () =>
    Effect.gen(function* () {
      expect((yield* failure({})).message).toMatch(/LOCKSTEP_SERVERS/)
      const error = yield* failure({ LOCKSTEP_SERVERS: "nats://127.0.0.1:1" })
      expect(error).toBeInstanceOf(ConnectError)
      expect(error.cause).toBeInstanceOf(LogUnavailable)
    }),
  )
})

@Replicated({ name: "test/Timed", version: 1, mode: stateMachine({ faults: 1, faultModel: "crash" }) })
class Timed {
  @Query()
  now(context: ActorContext): number {
    return context.now
  }
}
