import { type ActorClass, Command, Query, Replicated, stateMachine } from "lockstep"

/** `FAULTS` is the number of faulty replicas that the group must mask. */
const mode = stateMachine({ faults: Number(process.env["FAULTS"] ?? 1), faultModel: "byzantine" })
const name = "test/Purse"

/** The first build. */
@Replicated({ name, version: 1, mode })
export class Purse {
  cents = 0

  @Command()
  deposit(cents: number): number {
    return (this.cents += cents)
  }

  @Query()
  balance(): number {
    return this.cents
  }
}

/** A build with the same state and different behaviour. */
@Replicated({ name, version: 1, mode })
class DoublingPurse {
  cents = 0

  @Command()
  deposit(cents: number): number {
    return (this.cents += cents * 2)
  }

  @Query()
  balance(): number {
    return this.cents
  }
}

/** A build that adds a field without raising the version. */
@Replicated({ name, version: 1, mode })
class NotingPurse extends Purse {
  notes: Array<string> = []
}

/** A build that stores another balance on each replica. */
@Replicated({ name, version: 1, mode })
class ErraticPurse extends Purse {
  @Command()
  override deposit(cents: number): number {
    this.cents += cents === 13 ? PID : cents
    return cents
  }
}

const PID = process.pid

const CODE: Readonly<Record<string, ActorClass>> = {
  next: DoublingPurse,
  forgotten: NotingPurse,
  erratic: ErraticPurse,
}

export const actors: ReadonlyArray<ActorClass> = [CODE[process.env["CODE"] ?? ""] ?? Purse]
