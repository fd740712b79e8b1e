import { type Diverged, LockstepError, type NoQuorum, type OutcomeUnknown } from "lockstep"
import { expect } from "vitest"
import { type Bank, errorOf, type Register } from "../bank.ts"

/** A command executes once, even if its caller retries it after an unknown outcome. */
export function executesOnce(bank: Bank, it: Register): void {
  it("fails a command while all replicas are down, and executes it once when it is retried", async () => {
    const wallet = bank.wallet("nobody")
    await wallet.deposit(1n)
    await bank.group.stopAll()
    await using hasty = await bank.group.connect({ limits: { deadlineMs: 1500 } })
    const failed = await errorOf(hasty.actor(bank.actor, "nobody").deposit(10n))
    expect(failed).toBeInstanceOf(LockstepError)
    expect(failed).toMatchObject({ tookEffect: expect.stringMatching(/^(no|unknown)$/) })
    const { tookEffect } = failed as LockstepError // asserted above
    await bank.group.startAll()
    const again = tookEffect === "no" ? await wallet.deposit(10n) : await hasty.retry(failed as Undecided)
    expect(again).toBe(11n)
    expect(await wallet.balance()).toBe(11n)
  })
}

/** The errors that `retry` accepts. */
type Undecided = NoQuorum | OutcomeUnknown | Diverged
