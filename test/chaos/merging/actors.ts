import {
  type ActorClass,
  Command,
  crdt,
  leaderless,
  multiMaster,
  ORSet,
  PNCounter,
  Query,
  Replicated,
} from "lockstep"

export const MERGING_MODES = ["multi-master", "leaderless"] as const
export type MergingMode = (typeof MERGING_MODES)[number]

export interface Roll {
  add(name: string): void
  /** `count` exceeds the number of names if a command was applied twice. */
  read(): { readonly names: ReadonlyArray<string>; readonly count: number }
}

export function rollIn(kind: MergingMode): ActorClass<Roll> {
  const conflicts = crdt()
  const mode =
    kind === "leaderless"
      ? leaderless({ n: 3, r: 2, w: 2, conflicts })
      : multiMaster({ conflicts, replicas: 3 })

  @Replicated({ name: "chaos/Roll", version: 1, mode })
  class InEitherMode implements Roll {
    readonly names = new ORSet<string>()
    readonly count = new PNCounter()

    @Command()
    add(name: string): void {
      this.names.add(name)
      this.count.add()
    }

    @Query()
    read(): ReturnType<Roll["read"]> {
      return { names: this.names.values, count: this.count.value }
    }
  }
  return InEitherMode
}

/** The classes that a replica process hosts. */
export const actors = MERGING_MODES.filter((mode) => mode === process.env["CHAOS_MODE"]).map(rollIn)
