import type { WorkflowContext } from "lockstep"
import { afterEach, describe, expect, it, vi } from "vitest"

const NOW_MS = 1e12
const DAY_MS = 86_400_000
const nativeDate = new Date(5)

// Lockstep loads and installs its guard under one fake clock, and the tests bring others.
vi.useFakeTimers()
const dateOfRemovedClock = new Date(5)
const { Command, primaryBackup, Query, Replicated, stateMachine, valueClass, Workflow } =
  await import("lockstep")
const { createInMemoryClient, createTestContext, simulate } = await import("lockstep/testing")
vi.useRealTimers()
afterEach(() => void vi.useRealTimers())

const mode = stateMachine({ faults: 1, faultModel: "crash" })

@Replicated({ name: "Diary", version: 1, mode, onError: "rollback" })
class Diary {
  dates: Array<Date> = []

  @Command()
  note(date: Date): ReadonlyArray<Date> {
    return (this.dates = [date, new Date(), new Date(Date.now())])
  }

  @Query()
  read(): ReadonlyArray<Date> {
    return this.dates
  }

  @Query()
  today(): string {
    return new Intl.DateTimeFormat().format()
  }

  @Command()
  misuse(api: "timer" | "stopwatch"): void {
    if (api === "timer") setTimeout(() => undefined)
    else performance.now()
  }
}

@Replicated({ name: "PrimaryDiary", version: 1, mode: primaryBackup({ replication: "synchronous" }) })
class PrimaryDiary extends Diary {}

@Replicated({ name: "Trial", version: 1, mode, messaging: true })
class Trial {
  @Workflow()
  *expire(context: WorkflowContext) {
    yield* context.sleep(new Date(Date.now() + 30 * DAY_MS))
    yield* context.run("mail", () => undefined)
    return new Date()
  }
}

const FAKES = {
  useFakeTimers: (): unknown => vi.useFakeTimers({ now: NOW_MS }),
  setSystemTime: () => vi.setSystemTime(NOW_MS),
  "fake microtasks": () => vi.useFakeTimers({ now: NOW_MS, toFake: ["Date", "queueMicrotask"] }),
}

describe.each(Object.entries({ ...FAKES, useRealTimers: (): unknown => undefined }))(
  "after %s",
  (_, fake) => {
    it("a command stores any date, and reads the time of the log", async () => {
      fake()
      const Installed = Date
      const diary = createInMemoryClient([Diary], { clock: () => 7 }).actor(Diary, "a")
      for (const date of [new Date(5), nativeDate, dateOfRemovedClock])
        expect(await diary.note(date)).toStrictEqual([new Date(5), new Date(7), new Date(7)])
      expect(await diary.today()).toBe("1/1/1970")
      for (const api of ["timer", "stopwatch"] as const)
        await expect(diary.misuse(api)).rejects.toMatchObject({ code: "Nondeterminism" })
      expect(Date).toBe(Installed)
    })

    it("a user's subclass of Date is refused", async () => {
      fake()
      class Birthday extends Date {}
      const diary = createInMemoryClient([Diary]).actor(Diary, "a")
      await expect(diary.note(new Birthday(5))).rejects.toMatchObject({ _tag: "InvalidArgument" })
    })

    it("a test context keeps its own time", () => {
      fake()
      expect(createTestContext({ now: new Date(9) }).execute(() => Date.now())).toBe(9)
    })
  },
)

describe.each(Object.entries(FAKES))("an in-memory client that is older than %s", (_, fake) => {
  it.each([Diary, PrimaryDiary])("follows the clock, and the dates of class %# outlive it", async (Class) => {
    const diary = createInMemoryClient([Class]).actor(Class, "a")
    fake()
    await diary.note(new Date(5))
    vi.useRealTimers()
    expect((await diary.read()).map(Number)).toEqual([5, NOW_MS, NOW_MS])
  })

  it("ends a run when the system time is set", async () => {
    await using client = createInMemoryClient([Trial])
    fake()
    const result = (await client.actor(Trial, "a").expire()).result()
    vi.setSystemTime(NOW_MS + 40 * DAY_MS)
    expect(await result).toEqual(new Date(NOW_MS + 30 * DAY_MS))
  })
})

it("advancing fake timers runs the steps that become due", async () => {
  FAKES.useFakeTimers()
  const mail = vi.fn<() => void>()
  await using client = createInMemoryClient([Trial], { effects: { mail } })
  const run = await client.actor(Trial, "a").expire()
  await vi.advanceTimersByTimeAsync(40 * DAY_MS)
  expect(mail).toHaveBeenCalledOnce()
  expect(await run.result()).toEqual(new Date(NOW_MS + 30 * DAY_MS))
})

it("a value class leaves the fake clock installed", async () => {
  const link = valueClass(URL, { name: "URL", encode: String, decode: (text: string) => new URL(text) })
  @Replicated({ name: "Links", version: 1, mode, values: [link] })
  class Links {
    urls: Array<URL> = []

    @Command()
    add(): number {
      return this.urls.push(new URL("about:blank"))
    }
  }
  FAKES.useFakeTimers()
  expect(await createInMemoryClient([Links]).actor(Links, "a").add()).toBe(1)
  expect(Date.now()).toBe(NOW_MS)
})

it("a simulation keeps its own time", () => {
  FAKES.useFakeTimers()
  const { seeds } = simulate(Diary, {
    commands: [(diary) => diary.note(new Date(5))],
    invariants: { "no fake time": ({ dates }) => !dates.map(Number).includes(NOW_MS) },
    seeds: 1,
  })
  expect(seeds).toBe(1)
})
