import { expect, it } from "vitest"
import { APPEND_RETRY_MS, AppendPacer } from "../../../src/modes/state-machine/append-pacer.ts"

it("measures the log's delay, but not by an acknowledgement that a later entry's has overtaken", () => {
  const retryMsAfter = (acknowledgements: ReadonlyArray<readonly [token: number, atMs: number]>) => {
    const pacer = new AppendPacer(10_000)
    pacer.sent(1, 0)
    pacer.sent(2, 10)
    for (const [token, atMs] of acknowledgements) pacer.acknowledged(token, atMs)
    return pacer.retryMs
  }
  expect(retryMsAfter([[1, 2000]])).toBe(4000)
  expect(
    retryMsAfter([
      [2, 20],
      [1, 2000],
    ]),
  ).toBe(APPEND_RETRY_MS)
})
