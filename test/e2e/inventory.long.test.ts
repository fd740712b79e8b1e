import { describe, expect, it } from "vitest"
import { run } from "./sample.ts"

describe("sample", () => {
  it("04-inventory loses only a suffix of an asynchronous group's writes, within the reported loss window", async () => {
    const { code, out, errors } = await run("04-inventory", "--json")
    const { ok, trials }: { ok: boolean; trials: ReadonlyArray<Trial> } = JSON.parse(out)
    expect({ code, ok, broken: trials.map(({ broken }) => broken), errors }).toMatchObject({
      code: 0,
      ok: true,
      broken: [[], [], []],
    })
    expect(trials.map(({ replication }) => replication)).toEqual([
      "synchronous",
      "semi-synchronous",
      "asynchronous",
    ])
    expect(trials.map(({ replication, lost }) => replication === "asynchronous" || lost === 0)).toEqual([
      true,
      true,
      true,
    ])
    for (const { acknowledged, lost, lossWindow, killed, failover, orphans, ...prefix } of trials) {
      expect(acknowledged).toBeGreaterThan(0)
      expect(failover.primary).not.toBe(killed)
      expect(failover.term).toBeGreaterThan(1)
      expect(lost).toBeLessThanOrEqual(lossWindow)
      // The survivors are a prefix of the killed primary's acknowledged reservations.
      expect(prefix.firstLost ?? Infinity).toBeGreaterThan(prefix.lastKept ?? 0)
      // The carrier rolls nothing back, so lost reservations are still booked.
      expect(orphans.acknowledged).toHaveLength(lost)
    }
  })
})

/** The checked fields of the sample's JSON output for one replication setting. */
interface Trial {
  readonly replication: string
  readonly killed: string
  readonly failover: { readonly primary: string; readonly term: number }
  readonly acknowledged: number
  readonly lost: number
  readonly lossWindow: number
  readonly lastKept?: number
  readonly firstLost?: number
  readonly orphans: { readonly acknowledged: ReadonlyArray<string> }
  readonly broken: ReadonlyArray<string>
}
