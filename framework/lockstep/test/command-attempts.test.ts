import { SessionExpired } from "@lockstep/core"
import type { Client } from "@lockstep/runtime"
import { describe, expect, it } from "vitest"
import { CommandRetryTracker } from "../src/command-attempts.ts"

const client = {} as Client
/** The metadata of a first attempt, outside any retry. */
const PLAIN = { input: undefined }

describe("a command whose session has expired", () => {
  let sent = 0
  const send = (): Promise<never> => {
    sent++
    return Promise.reject(new SessionExpired("test/Purse.put"))
  }
  const attempts = (amount: number, idempotencyKey?: string): CommandRetryTracker =>
    new CommandRetryTracker({ client, callee: ["Purse", "p", "put"], idempotencyKey, args: [amount], send })

  it("is not resent by a retry", async () => {
    const first = attempts(1)
    const error: unknown = await first.run(PLAIN).catch((cause: unknown) => cause)
    await expect(first.run({ input: error })).rejects.toBe(error)
    await expect(attempts(1).run({ input: error })).rejects.toBe(error)
    expect(sent).toBe(1)
    await expect(attempts(2).run({ input: error })).rejects.not.toBe(error) // a different command
    await expect(first.run(PLAIN)).rejects.not.toBe(error) // a run outside a retry is a new command too
    expect(sent).toBe(3)
  })

  it("is resent by a retry if it has an idempotency key", async () => {
    sent = 0
    const first = attempts(1, "order-17")
    const error: unknown = await first.run(PLAIN).catch((cause: unknown) => cause)
    await expect(first.run({ input: error })).rejects.not.toBe(error)
    await expect(attempts(1, "order-17").run({ input: error })).rejects.not.toBe(error)
    expect(sent).toBe(3)
  })

  it("does not fail later equal commands of the retried program", async () => {
    const error: unknown = await attempts(1)
      .run(PLAIN)
      .catch((cause: unknown) => cause)
    const retrying = { input: error }
    await expect(attempts(1).run(retrying)).rejects.toBe(error)
    await expect(attempts(1).run(retrying)).rejects.not.toBe(error)
  })
})

describe("an interrupted command", () => {
  it("is resumed by the next attempt, and not by concurrent runs", async () => {
    let sent = 0
    const put = new CommandRetryTracker({ client, callee: [], args: [], send: () => Promise.resolve(++sent) })
    const interrupt = (): void => put.interrupted(put.run(PLAIN))
    interrupt()
    interrupt()
    const retrying = { input: new Error("timeout") }
    expect(await Promise.all([put.run(retrying), put.run(retrying)])).toEqual([2, 1])
    interrupt() // by another caller, which expects the command to take effect anyway
    expect(await put.run(retrying)).toBe(4)
    expect(await put.run({ input: new Error("timeout") })).toBe(3)
  })
})
