import { ActorError, Command, erasureCoded, Query, Replicated, stateMachine } from "lockstep"

const checkpoints = process.env["CHECKPOINTS"] === "shards" ? erasureCoded({ data: 2, parity: 1 }) : undefined
const mode = stateMachine({ faults: 1, faultModel: "byzantine", ...(checkpoints && { checkpoints }) })

/**
 * Entries per page, at about 20 bytes each. A result holds 1 MB, and a fast machine records more than that
 * during a test.
 */
const PAGE = 20_000

/** Records entries in order, so that a lost, duplicated or reordered entry is easy to detect. */
@Replicated({ name: "test/Ledger", version: 1, mode })
export class Ledger {
  ids: Array<string> = []

  /** Returns the zero-based index of the entry. */
  @Command()
  record(id: string): number {
    return this.ids.push(id) - 1
  }

  /** Returns one page of entries, starting at `from`. */
  @Query()
  entries(from: number): ReadonlyArray<string> {
    return this.ids.slice(from, from + PAGE)
  }
}

/** Version 2, which also knows how many entries it inherited from version 1. */
@Replicated({
  name: "test/Ledger",
  version: 2,
  mode,
  migrations: {
    1: ({ ids }: { readonly ids: ReadonlyArray<string> }) => ({ ids, inherited: ids.length }),
  },
})
export class NextLedger {
  ids: Array<string> = []
  inherited = 0

  @Command()
  record(id: string): number {
    return this.ids.push(id) - 1
  }

  /** Returns one page of entries, starting at `from`. */
  @Query()
  entries(from: number): ReadonlyArray<string> {
    return this.ids.slice(from, from + PAGE)
  }

  @Query()
  inheritance(): number {
    return this.inherited
  }
}

/** A build that misbehaves after 100 entries, in the way that `FAULT` names. */
@Replicated({ name: "test/Ledger", version: 1, mode })
class FaultyLedger extends Ledger {
  @Command()
  override record(id: string): number {
    const place = super.record(id)
    if (place < 100) return place
    switch (process.env["FAULT"]) {
      case "value":
        return place + 1
      case "state":
        this.ids.reverse()
        return place
      case "flip":
        if (!flipped) this.ids.reverse()
        flipped = true
        return place
      case "error":
        throw new ActorError("Broken", { place })
      default:
        return place
    }
  }

  @Query()
  override entries(from: number): ReadonlyArray<string> {
    return process.env["FAULT"] === "value" ? [] : super.entries(from)
  }
}

/** The "flip" fault happens once per process. */
let flipped = false

/** The class that a replica process hosts: the version in `BUILD`, or the faulty build if `FAULT` is set. */
export const actors = [
  process.env["BUILD"] === "2" ? NextLedger : process.env["FAULT"] === undefined ? Ledger : FaultyLedger,
]
