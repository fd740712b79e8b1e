import { type Diverged, LockstepError, type NoQuorum, type OutcomeUnknown } from "lockstep"
import { expect } from "vitest"
import { type Bank, errorOf, type Register } from "../bank.ts"

/** A command is executed once, although its caller was in doubt, and asked for it again. */
export function executesOnce(bank: Bank, it: Register): void {
  it("says that nothing was executed, or that nobody knows, while nobody is there; and then finds out, or executes it", async () => {
    const wallet = bank.wallet("nobody")
    await wallet.deposit(1n)
    await bank.group.stopAll()
    await using hasty = await bank.group.connect({ limits: { deadlineMs: 1500 } })
    const failed = await errorOf(hasty.actor(bank.actor, "nobody").deposit(10n))
    expect(failed).toBeInstanceOf(LockstepError)
    expect(failed).toMatchObject({ tookEffect: expect.stringMatching(/^(no|unknown)$/) })
    const { tookEffect } = failed as LockstepError // as expected above
    await bank.group.startAll()
    const again = tookEffect === "no" ? await wallet.deposit(10n) : await hasty.retry(failed as Undecided)
    expect(again).toBe(11n)
    expect(await wallet.balance()).toBe(11n)
  })
}

/** What `retry` takes. */
type Undecided = NoQuorum | OutcomeUnknown | Diverged
