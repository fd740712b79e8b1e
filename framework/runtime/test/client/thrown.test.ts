import { ActorError, Command, connect, primaryBackup, Replicated, stateMachine } from "lockstep"
import { develop } from "lockstep/develop"
import { expect, it } from "vitest"

it("no value that a command throws stops the group", { timeout: 60_000 }, async () => {
  @Replicated({ name: "Import", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
  class Import {
    lines = 0
    @Command()
    add(line: string): number {
      const fields = /^(?<id>\d+);(?<name>.*)$/.exec(line)?.groups
      if (fields?.["name"] === "") throw fields
      return ++this.lines
    }
    @Command()
    reject(reason: unknown): void {
      throw reason
    }
  }
  for (const poison of ["groups", "argument"]) {
    await using group = await develop([Import])
    await using client = await connect({ servers: group.servers, limits: { deadlineMs: 1500 } })
    const bad = client.actor(Import, "a")
    await expect(
      poison === "groups" ? bad.add("7;") : bad.reject({ toString: 1, valueOf: 1 }),
    ).rejects.toThrow(ActorError)
    await expect.soft(client.actor(Import, "b").add("7;ada"), poison).resolves.toBe(1)
  }
})

it("the `actor-threw` event includes the error's cause", async () => {
  @Replicated({ name: "Payment", version: 1, mode: primaryBackup({ replication: "synchronous" }) })
  class Payment {
    @Command()
    async charge(): Promise<void> {
      await Promise.resolve()
      // The error that `fetch` throws.
      throw new TypeError("fetch failed", { cause: new Error("connect ECONNREFUSED 10.0.0.7:443") })
    }
  }
  const errors: Array<string> = []
  await using group = await develop([Payment], {
    onEvent: (event) => void (event.event === "actor-threw" && errors.push(event.error)),
  })
  await using client = await connect({ servers: group.servers })
  await expect(client.actor(Payment, "a").charge()).rejects.toThrow(ActorError)
  expect(errors).toEqual([expect.stringMatching(/^TypeError: fetch failed[^]*ECONNREFUSED 10\.0\.0\.7:443/)])
})

it("a command that is rolled back reports that it had no effect", async () => {
  @Replicated({ name: "Memo", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
  class Memo {
    lines: Array<unknown> = []
    @Command()
    add(line: string): number {
      this.lines.push(line === "secret" ? () => line : line)
      return this.lines.length
    }
  }
  await using group = await develop([Memo])
  await using client = await connect({ servers: group.servers })
  const memo = client.actor(Memo, "a")
  expect(await memo.add("one")).toBe(1)
  await expect(memo.add("secret")).rejects.toMatchObject({ code: "StateUnsupported", tookEffect: "no" })
  expect(await memo.add("two")).toBe(2)
})
