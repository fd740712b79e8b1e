import { type ActorClass, Command, crdt, leaderless, multiMaster, ORSet, Replicated } from "lockstep"
import { YDoc } from "lockstep/yjs"
import { applyUpdate } from "yjs"

export const MODE_VARIABLE = "BENCH_MERGING_MODE"

/** A set and a text. Each command returns the new size. */
export interface Board {
  add(count: number): number
  edit(update: Uint8Array): number
}

export function boardOf(modeName: string | undefined): ActorClass<Board> {
  const conflicts = crdt()
  const mode =
    modeName === "leaderless"
      ? leaderless({ n: 3, r: 2, w: 2, conflicts })
      : multiMaster({ conflicts, replicas: 3 })

  @Replicated({ name: "bench/Board", version: 1, mode })
  class ReplicatedBoard implements Board {
    readonly fans = new ORSet<string>()
    readonly page = new YDoc()

    @Command()
    add(count: number): number {
      const { size } = this.fans
      for (let i = 0; i < count; i++) this.fans.add(`user-${size + i}`)
      return this.fans.size
    }

    @Command()
    edit(update: Uint8Array): number {
      applyUpdate(this.page.doc, update)
      return this.page.doc.getText().length
    }
  }
  return ReplicatedBoard
}

export const actors = [boardOf(process.env[MODE_VARIABLE])]
