import { expect } from "vitest"
import { Amount } from "../../../framework/testing/src/workloads/odd-values.ts"
import { type Bank, errorOf, type Register } from "../bank.ts"

/** A command's data is kept exactly, and anything else costs only that command. */
export function keepsValues(bank: Bank, it: Register): void {
  it("keeps the order of keys, Buffers and instances of value classes", async () => {
    await bank.wallet("noted").note({ voucher: new Amount(50n), card: Buffer.from("4242") })
    const { voucher, card, ...others } = await bank.wallet("noted").noted()
    expect(Object.keys(await bank.wallet("noted").noted())).toEqual(["voucher", "card"])
    expect([voucher instanceof Amount && voucher.cents, String(card), others]).toEqual([50n, "4242", {}])
  })

  it("undoes a command that stores something other than data, and keeps the actor", async () => {
    const wallet = bank.wallet("spoiled")
    await wallet.deposit(7n)
    expect(await errorOf(wallet.spoil())).toMatchObject({
      code: "StateUnsupported",
      message: expect.stringContaining("state.notes.error is an instance of RangeError: use its message"),
    })
    expect(await wallet.deposit(1n)).toBe(8n)
  })
}
