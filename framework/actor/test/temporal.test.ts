// The rules of each version, on a stand-in. test/e2e/runtimes.long.test.ts uses the engine's own Temporal.
import { Query, Replicated } from "@lockstep/actor"
import { expect, it, vi } from "vitest"
import { mode, returned, Stage, START_MS } from "./stage.ts"

class Instant {
  static fromEpochMilliseconds(ms: number): number {
    return ms
  }

  toLocaleString(locale = "the machine's"): string {
    return locale
  }
}
const Now = { instant: (): number => 0 }
vi.stubGlobal("Temporal", { Now, Instant })

@Replicated({ name: "Receipt", version: 1, mode })
class Receipt {
  @Query()
  time(): number {
    return Now.instant()
  }

  @Query()
  locale(): string {
    return new Instant().toLocaleString()
  }
}

const detail =
  'Receipt("alice").time at 1 called Temporal.Now.instant, which differs from replica to replica: use context.now'

it.each([
  { semantics: 4, outcomes: [{ reason: "Nondeterminism", detail }, returned("the machine's")] },
  { semantics: 5, outcomes: [returned(START_MS + 1), returned("en-US")] },
])("an entry of rules $semantics keeps its clock and locale in Temporal", ({ semantics, outcomes }) => {
  const stage = Object.assign(new Stage("guarded", Receipt), { semantics })
  expect([stage.call(Receipt, "time"), stage.call(Receipt, "locale")]).toMatchObject(outcomes)
})
