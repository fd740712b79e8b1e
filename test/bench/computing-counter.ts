import { Command, Replicated, stateMachine } from "lockstep"

export const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "bench/Computing", version: 1, mode })
export class Computing {
  value = 1

  @Command()
  compute(rounds: number): number {
    return (this.value = scramble(this.value, rounds))
  }
}

/** A command cannot read the clock, so the caller measures how many rounds take the time that it wants. */
export function scramble(seed: number, rounds: number): number {
  let value = seed | 0
  for (let round = 0; round < rounds; round++) value = ((value ^ (value << 13) ^ (value >>> 7)) + round) | 0
  return value
}

export const actors = [Computing]
