import { createHash } from "node:crypto"
import { Command, Replicated, stateMachine } from "lockstep"

export const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "bench/Computing", version: 1, mode })
export class Computing {
  value = 1

  /** A command cannot read the clock, so the caller measures how many rounds take the time that it wants. */
  @Command()
  compute(rounds: number): number {
    return (this.value = scramble(this.value, rounds))
  }
}

const BLOCK = "x".repeat(4096)

/** The work is native code. A loop of arithmetic takes several times as long in a new replica, until V8 optimises it. */
export function scramble(seed: number, rounds: number): number {
  const hash = createHash("sha256").update(String(seed))
  for (let round = 0; round < rounds; round++) hash.update(BLOCK, "latin1")
  return hash.digest().readInt32LE()
}

export const actors = [Computing]
