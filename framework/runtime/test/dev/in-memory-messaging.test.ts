import { type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { lastWriteWins, leaderless, multiMaster, primaryBackup, stateMachine } from "@lockstep/replication"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { createInMemoryClient } from "../../src/index.ts"

const HOUR_MS = 3_600_000
const ORDERED = {
  stateMachine: stateMachine({ faults: 1, faultModel: "byzantine" }),
  primaryBackup: primaryBackup({ replication: "synchronous" }),
}
const MERGING = {
  multiMaster: multiMaster({ conflicts: lastWriteWins() }),
  leaderless: leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() }),
}

/** Holds up `Diary.wait`. */
let gate = Promise.withResolvers<void>()

@Replicated({ name: "Diary", version: 1, mode: ORDERED.primaryBackup, group: "home", messaging: true })
class Diary {
  notes: Array<string> = []

  @Command({ allow: ["shop:Hold"] })
  note(text: string, context: ActorContext): void {
    this.notes.push(`${text} from ${context.caller}`)
  }

  @Command()
  remind(context: ActorContext): void {
    context.send(Diary, context.key, { after: "1 hour", name: "reminder" }).ring()
  }

  @Command()
  ring(): void {
    this.notes.push("rang")
  }

  @Command()
  async wait(context: ActorContext): Promise<void> {
    await gate.promise
    context.cancel("reminder")
  }

  @Query()
  read(): Array<string> {
    return this.notes
  }
}

describe.each(Object.entries(ORDERED))("an in-memory %s class", (_, mode) => {
  @Replicated({
    name: "Hold",
    version: 1,
    mode,
    group: "shop",
    messaging: true,
    expiresAfter: "1 day",
    onError: "rollback",
  })
  class Hold {
    state = "new"

    @Command()
    place(context: ActorContext<string>): void {
      this.state = "held"
      context.send(Diary, "d").note("placed")
      context.send(Hold, context.key, { after: "1 hour" }).release()
    }

    @Command()
    release(context: ActorContext<string>): void {
      this.state = "released"
      context.emit("released")
      context.send(Diary, "d").note("released")
    }

    @Command()
    fail(context: ActorContext): void {
      context.send(Diary, "d").note("undone")
      throw new Error("by mistake")
    }

    @Command()
    poison(context: ActorContext): void {
      context.send(Hold, "other").fail()
      context.send(Hold, "other").loop()
      context.send(Diary, "d").note("after")
    }

    @Command()
    loop(context: ActorContext): void {
      context.send(Hold, context.key).loop()
    }

    @Query()
    read(): string {
      return this.state
    }
  }

  function start() {
    const time = { nowMs: 1_000_000 }
    const client = createInMemoryClient([Hold, Diary], { clock: () => time.nowMs })
    onTestFinished(() => client.close())
    return { time, client, hold: client.actor(Hold, "h"), diary: client.actor(Diary, "d") }
  }

  it("sends to another group, fires timers by the given clock, and expires", async () => {
    const { time, hold, diary } = start()
    await hold.place()
    time.nowMs += HOUR_MS - 1
    expect(await diary.read()).toEqual(["placed from shop:Hold:h"])
    time.nowMs += 1
    expect(await diary.read()).toEqual(["placed from shop:Hold:h", "released from shop:Hold:h"])
    time.nowMs += 24 * HOUR_MS - 1
    expect(await hold.read()).toBe("released")
    time.nowMs += 1
    expect(await hold.read()).toBe("new")
  })

  it("gives a subscriber the event of a timer, without a further call", async () => {
    const { time, client, hold } = start()
    const events = client.events(Hold)
    await events.started
    await hold.place()
    time.nowMs += HOUR_MS
    expect((await events[Symbol.asyncIterator]().next()).value).toMatchObject({ key: "h", event: "released" })
  })

  it("sends nothing from a command that is rolled back, and reports dead letters", async () => {
    const { hold, diary } = start()
    const write = vi.spyOn(process.stderr, "write").mockReturnValue(true)
    onTestFinished(() => write.mockRestore())
    await expect(hold.fail()).rejects.toMatchObject({ cause: { message: "by mistake" } })
    await hold.poison()
    expect(await diary.read()).toEqual(["after from shop:Hold:h"])
    expect(write.mock.calls.flat()).toEqual([
      expect.stringMatching(/Hold\/fail failed .* by mistake/),
      expect.stringContaining("Hold/loop failed with TooManyHops"),
    ])
  })
})

it("an in-memory timer that fires during an asynchronous command can still be cancelled by it", async () => {
  let nowMs = 0
  await using client = createInMemoryClient([Diary], { clock: () => nowMs })
  gate = Promise.withResolvers()
  const [busy, idle] = [client.actor(Diary, "busy"), client.actor(Diary, "idle")]
  await Promise.all([busy.remind(), idle.remind()])
  const waiting = busy.wait()
  nowMs += HOUR_MS
  expect(await idle.read()).toEqual(["rang"])
  gate.resolve()
  await waiting
  expect(await busy.read()).toEqual([])
})

it.each(Object.entries({ ...ORDERED, ...MERGING }))(
  "an in-memory %s class deletes actors and lists keys",
  async (_, mode) => {
    @Replicated({ name: "Note", version: 1, mode })
    class Note {
      text = ""

      @Command()
      write(text: string): void {
        this.text = text
      }

      @Command()
      remove(context: ActorContext): void {
        context.delete()
      }

      @Query()
      read(): string {
        return this.text
      }
    }
    await using client = createInMemoryClient([Note])
    const keys = async () => {
      const all: Array<string> = []
      for await (const key of client.keys(Note)) all.push(key)
      return all.toSorted()
    }
    for (const key of ["a", "b", "c"]) await client.actor(Note, key).write(key)
    await client.actor(Note, "b").remove()
    await client.actor(Note, "c", mode.traits.executes === "any" ? {} : { idempotencyKey: "k" }).remove()
    expect([await client.actor(Note, "b").read(), await keys()]).toEqual(["", ["a"]])
    await client.actor(Note, "c").write("again")
    expect(await keys()).toEqual(["a", "c"])
  },
)
