import { ActorError } from "lockstep"
import { expect } from "vitest"
import { type Bank, errorOf, type Register } from "../bank.ts"

/** In every mode, a call reaches the actor that it names, and the caller gets its result or error. */
export function carriesCalls(bank: Bank, it: Register): void {
  it("keeps actors with unusual keys apart", async () => {
    const keys = ["a", "A", "a/b", "a b", "*", ">", "ä", "\u0000", "🏦", "x".repeat(200)]
    await Promise.all(keys.map((key, i) => bank.wallet(key).deposit(BigInt(i))))
    const balances = await Promise.all(keys.map((key) => bank.wallet(key).balance()))
    expect(balances).toEqual(keys.map((_, i) => BigInt(i)))
  })

  it("returns a command's error to the caller, and undoes the changes made before the throw", async () => {
    const wallet = bank.wallet("thrown")
    await wallet.deposit(5n)
    const overdrawn = await errorOf(wallet.withdraw(8n))
    expect(overdrawn).toBeInstanceOf(ActorError)
    expect(overdrawn).toMatchObject({ code: "Overdrawn", data: { missing: 3n } })
    expect(await wallet.balance()).toBe(5n)
    expect(await errorOf(wallet.fail())).toMatchObject({ code: "RangeError" })
    expect(await wallet.balance()).toBe(5n)
  })

  it("rejects arguments that cannot be encoded before sending them", async () => {
    const noBytes = (() => 1) as unknown as Uint8Array // an untyped caller could pass this
    const refused = await errorOf(bank.wallet("refused").keep(noBytes))
    expect(refused).toBeInstanceOf(Error)
    expect(refused).not.toHaveProperty("returned")
    expect(await bank.wallet("refused").kept()).toEqual([])
  })

  it("carries large arguments, results and states", async () => {
    const bytes = Uint8Array.from({ length: 200_000 }, (_, i) => i % 251)
    for (let i = 1; i <= 4; i++) expect(await bank.wallet("large").keep(bytes)).toBe(i)
    const kept = await bank.wallet("large").kept()
    expect(kept.map((each) => Buffer.from(each).equals(bytes))).toEqual([true, true, true, true])
  })
}
