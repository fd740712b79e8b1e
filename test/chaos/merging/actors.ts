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

export interface Contents {
  readonly names: ReadonlyArray<string>
  /** Exceeds the number of names if a command was applied twice. */
  readonly count: number
}

/** Each result names the replica that executed the call. */
export interface Roll {
  add(name: string): { readonly replica: string }
  read(): Contents & { readonly replica: string }
}

const replica = process.env["LOCKSTEP_REPLICA"] ?? ""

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
    add(name: string): ReturnType<Roll["add"]> {
      this.names.add(name)
      this.count.add()
      return { replica }
    }

    @Query()
    read(): ReturnType<Roll["read"]> {
      return { names: this.names.values, count: this.count.value, replica }
    }
  }
  return InEitherMode
}

/** The classes that a replica process hosts. */
export const actors = MERGING_MODES.filter((mode) => mode === process.env["CHAOS_MODE"]).map(rollIn)
