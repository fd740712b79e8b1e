import { expect } from "vitest"
import type { Bank, Register } from "../bank.ts"
import { guaranteesOf } from "../modes.ts"

/** Callers are served while one replica is down. `test/chaos` covers crashes, by killing processes. */
export function staysAvailable(bank: Bank, it: Register): void {
  it("keeps serving while each replica is stopped in turn, and loses or duplicates no command", async () => {
    // Callers can share a wallet only if a deposit is atomic.
    const isShared = guaranteesOf(bank.mode)["atomic commands"] === true
    const keys = Array.from({ length: 4 }, (_, i) => (isShared ? "away" : `away ${i}`))
    const balance = async (): Promise<bigint> => {
      const balances = await Promise.all([...new Set(keys)].map((key) => bank.wallet(key).balance()))
      return balances.reduce((sum, each) => sum + each)
    }
    const stop = new AbortController()
    const waiting = new Set<number>()
    const load = async (key: string, caller: number): Promise<number> => {
      let answered = 0
      for (; !stop.signal.aborted; answered++) {
        await bank.wallet(key).deposit(1n)
        waiting.delete(caller)
      }
      return answered
    }
    const callers = Promise.all(keys.map(load))
    callers.catch(() => undefined) // awaited below, unless an earlier expectation fails
    for (const name of bank.group.names) {
      await bank.group.stop(name)
      const before = await balance()
      await expect.poll(balance, { timeout: bank.timeoutMs }).toBeGreaterThan(before + 20n)
      await bank.bringBack(name)
      // A call that spans two stops has met two faults, and may end with an unknown outcome.
      for (const caller of keys.keys()) waiting.add(caller)
      await expect.poll(() => [...waiting], { timeout: bank.timeoutMs }).toEqual([])
    }
    stop.abort()
    const answered = (await callers).reduce((sum, each) => sum + each, 0)
    expect(await balance()).toBe(BigInt(answered))
  })
}
