import type { ReplicationMode } from "@lockstep/replication"
import { afterAll, beforeAll, describe, it, vi } from "vitest"
import { Bank, type BankOptions, type Register } from "./bank.ts"
import { isAtomic } from "./guarantees/atomic-commands.ts"
import { staysAvailable } from "./guarantees/availability.ts"
import { boundsStaleness } from "./guarantees/bounded-staleness.ts"
import { converges } from "./guarantees/convergence.ts"
import { isDurable } from "./guarantees/durability.ts"
import { keepsValues } from "./guarantees/exact-values.ts"
import { executesOnce } from "./guarantees/exactly-once.ts"
import { carriesCalls } from "./guarantees/faithful-calls.ts"
import { remembersKeys } from "./guarantees/idempotency-keys.ts"
import { isLinearizable } from "./guarantees/linearizability.ts"
import { masksWrongAnswers } from "./guarantees/masking.ts"
import { keepsSessions } from "./guarantees/sessions.ts"
import { type Guarantee, guaranteesOf } from "./modes.ts"

vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 })

export const GUARANTEES: Readonly<Record<Guarantee, (bank: Bank, it: Register) => void>> = {
  "faithful calls": carriesCalls,
  "exact values": keepsValues,
  "atomic commands": isAtomic,
  linearizability: isLinearizable,
  "bounded staleness": boundsStaleness,
  "session guarantees": keepsSessions,
  convergence: converges,
  "masking of wrong answers": masksWrongAnswers,
  availability: staysAvailable,
  durability: isDurable,
  "idempotency keys": remembersKeys,
  "exactly once": executesOnce,
}

/**
 * Tests every guarantee that the mode gives, on one group. Mode-specific behaviour is tested with the mode.
 * To run one guarantee: `vitest run test/conformance -t "replicas may lie > linearizability"`.
 */
export function keepsGuarantees(mode: ReplicationMode, options?: BankOptions): void {
  const bank = new Bank(mode, options)
  beforeAll(() => bank.open())
  afterAll(() => bank.close())
  const given = new Map(Object.entries(guaranteesOf(mode)))
  for (const [name, test] of Object.entries(GUARANTEES)) {
    const reason = given.get(name)
    const why = reason === true ? "" : `: not given, because ${reason}`
    // The title states why the mode lacks the guarantee.
    describe.skipIf(reason !== true)(`${name}${why}`, () => {
      test(bank, it)
    })
  }
}
