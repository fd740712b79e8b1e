import {
  type ActorClass,
  ActorError,
  Command,
  primaryBackup,
  Query,
  Replicated,
  stateMachine,
  Table,
} from "lockstep"

export const MODE_VARIABLE = "BENCH_TABLE_MODE"

interface Line {
  readonly cents: number
  readonly at: Date
  readonly note: string
}

/** An account whose statement is a table. */
export interface Statement {
  append(count: number): number
  refuse(): void
  correct(number: number, cents: number): void
  page(before: number): Array<Line>
}

export function statementOf(modeName: string | undefined): ActorClass<Statement> {
  const mode =
    modeName === "primaryBackup"
      ? primaryBackup({ replication: "synchronous" })
      : stateMachine({ faults: 1, faultModel: "byzantine" })

  @Replicated({ name: "bench/Statement", version: 1, mode })
  class Account implements Statement {
    readonly lines = new Table<number, Line>()

    @Command()
    append(count: number): number {
      for (let i = 0; i < count; i++) this.lines.set(this.lines.size, lineOf(this.lines.size))
      return this.lines.size
    }

    @Command()
    refuse(): void {
      this.append(1)
      throw new ActorError("Overdrawn")
    }

    @Command()
    correct(number: number, cents: number): void {
      this.lines.set(number, { ...lineOf(number), cents })
    }

    @Query()
    page(before: number): Array<Line> {
      return this.lines
        .range({ lt: before, reverse: true, limit: 50 })
        .map(([, line]) => line)
        .toArray()
    }
  }
  return Account
}

function lineOf(number: number): Line {
  return { cents: number, at: new Date(1_700_000_000_000 + number), note: `payment for order ${number}` }
}

export const actors = [statementOf(process.env[MODE_VARIABLE])]
