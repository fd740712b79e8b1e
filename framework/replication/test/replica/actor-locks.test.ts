import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { ActorLocks } from "../../src/replica/actor-locks.ts"

const turn = fc.uniqueArray(fc.constantFrom("a", "b", "c"), { minLength: 1 })

describe("actor locks", () => {
  it("are exclusive per actor, granted in arrival order, and never wait for unrelated actors", async () => {
    const steps = fc.array(fc.oneof(turn, fc.constant("end" as const)), { maxLength: 40, size: "max" })
    await fc.assert(
      fc.property(steps, fc.iterator(fc.nat(), { minLength: Infinity }), (all, choices) => {
        const locks = new ActorLocks()
        const open: Array<{ readonly actors: ReadonlyArray<string>; hasBegun: boolean; end: () => void }> = []
        const end = (): void => {
          // Occasionally a request that is still waiting is cancelled.
          const running = open.filter(({ hasBegun }) => hasBegun || Number(choices.next().value) % 4 === 0)
          const one = running[Number(choices.next().value) % Math.max(1, running.length)]
          if (one === undefined) return
          open.splice(open.indexOf(one), 1)
          one.end()
        }
        const check = (): void => {
          for (const [i, { actors, hasBegun }] of open.entries()) {
            const isBlocked = open
              .slice(0, i)
              .some((before) => before.actors.some((id) => actors.includes(id)))
            expect(hasBegun).toBe(!isBlocked)
          }
        }
        for (const one of all) {
          if (one === "end") end()
          else {
            const entry = { actors: one, hasBegun: false, end: (): void => undefined }
            open.push(entry)
            const started = locks.add({
              actors: one.map((id) => ({ id })),
              begin() {
                entry.hasBegun = true
              },
            })
            entry.end = () => started.end()
          }
          check()
        }
        while (open.length > 0) {
          end()
          check()
        }
      }),
    )
  })
})
