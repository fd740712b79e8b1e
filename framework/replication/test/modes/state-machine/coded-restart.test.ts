import { expect, it } from "vitest"
import { Command, Replicated } from "@lockstep/actor"
import { Tallies } from "./tallies.ts"
import { sharded } from "../../tally.ts"

@Replicated({ name: "Tally", version: 1, mode: sharded })
class Tally {
  count = 0

  @Command()
  add(amount: number): string {
    return `${(this.count += amount)}`
  }
}

@Replicated({ name: "Tally", version: 2, mode: sharded, migrations: { 1: (state) => state } })
class Next extends Tally {}

/**
 * The replicas complete a sharded checkpoint while the log is down, then all restart before they can attest
 * it.
 */
it.each(["no upgrade", "an upgrade"])(
  "a group with sharded checkpoints recovers from a full restart after %s",
  (past) => {
    const fleet = new Tallies(sharded, Tally)
    fleet.add(1)
    fleet.settle()
    if (past === "an upgrade") {
      fleet.state(1, 1)
      fleet.settle()
      fleet.state(2, 2)
      fleet.settle()
      for (const member of fleet.members) member.restart(Next)
      fleet.settle()
    }
    for (let i = 0; i < 3; i++) fleet.add(1)
    fleet.settle()
    for (let i = 0; i < 3; i++) fleet.add(1)
    // The log accepts no more entries. The replicas read the existing ones.
    fleet.log.isAway = true
    for (const member of fleet.members) {
      member.read()
      member.sync()
    }
    // The log returns, and all replicas restart with their disks.
    fleet.log.isAway = false
    for (const member of fleet.members) member.restart()
    fleet.settle()
    const number = fleet.add(1)
    fleet.settle()
    expect(fleet.answers(number)).toEqual(["r0: 8", "r1: 8", "r2: 8"])
  },
)
