import type { Executed, Execution } from "@lockstep/actor"
import { decodeOutcomes } from "@lockstep/core"
import { compareStamps } from "@lockstep/replication"
import { VersionVector, type Writer } from "@lockstep/replication/crdt"
import { type Deed, isAccount } from "../../crdt/deeds.ts"

/**
 * Records every execution of a command, whether or not it took effect. Derives each dot and timestamp from
 * what the command saw and from its replica's clock, without reading any row.
 */
export class Chronicle {
  readonly deeds = new Map<string, Deed>()
  /** The operations that their own coordinator has built on, and so may have compacted. */
  readonly foldable = new VersionVector()

  add(
    execution: Execution,
    { outcomes }: Executed,
    { wallMs, isAfterLoss }: { readonly wallMs: number; readonly isAfterLoss: boolean },
  ): void {
    if (execution.writer === undefined) return
    const writer = execution.writer as Writer // set by the coordinator
    const accounts = decodeOutcomes(outcomes, execution.commands.length).flatMap((outcome) =>
      outcome._tag === "Returned" && isAccount(outcome.value) ? [outcome.value] : [],
    )
    for (const ofActor of Map.groupBy(accounts, ({ key }) => key).values()) {
      const after = new VersionVector()
      let stamp = { ms: Math.floor(wallMs), count: 0, writer }
      for (const cause of this.named(ofActor[0]?.saw ?? [])) {
        const next = { ms: cause.stamp.ms, count: cause.stamp.count + 1, writer }
        if (compareStamps(next, stamp) > 0) stamp = next
        after.raise(cause.dot)
      }
      this.foldable.raise({ writer, seq: after.last(writer) })
      const dot = { writer, seq: after.last(writer) + 1 }
      for (const [index, account] of ofActor.entries())
        this.deeds.set(account.deed, {
          ...account,
          saw: new Set(account.saw),
          dot,
          after,
          stamp,
          index,
          isAfterLoss: isAfterLoss && account.act === "forget", // this mode never compacts assignments
        })
    }
  }

  named(names: Iterable<string>): ReadonlyArray<Deed> {
    return Array.from(names, (name) => this.deeds.get(name)).filter((deed) => deed !== undefined)
  }
}
