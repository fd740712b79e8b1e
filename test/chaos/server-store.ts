import { readdir } from "node:fs/promises"
import { join } from "node:path"
import type { Random } from "@lockstep/testing"
import { cutOff, flipBits } from "./damage.ts"

/** Which blocks of a server's store are damaged: those of the stream, or those of its Raft log. */
export type BlockKind = "log" | "Raft log"
export type BlockDamage = "flipped" | "cut off"

/** A server's JetStream storage directory. */
export class ServerStore {
  readonly directory: string

  constructor(directory: string) {
    this.directory = directory
  }

  /**
   * Damages the newest block of this kind, and each other one with probability 0.5. The server must be down.
   * Returns the number of damaged blocks.
   */
  async damage(
    random: Random,
    what: { readonly blocks: BlockKind; readonly damage: BlockDamage },
  ): Promise<number> {
    const blocks = await this.#blocks(what.blocks)
    const damaged = blocks.filter((_, i) => i === blocks.length - 1 || random.chance(0.5))
    for (const block of damaged) {
      if (what.damage === "flipped") await flipBits(block, random, random.integer(1, 4))
      else await cutOff(block, random)
    }
    return damaged.length
  }

  async #blocks(kind: BlockKind): Promise<ReadonlyArray<string>> {
    const part = kind === "log" ? "/streams/LOG_" : "/_js_/S-"
    const files = await readdir(this.directory, { recursive: true, withFileTypes: true })
    return files
      .filter((file) => file.isFile() && file.name.endsWith(".blk"))
      .map((file) => join(file.parentPath, file.name))
      .filter((file) => file.includes(part))
      .toSorted((a, b) => numberOf(a) - numberOf(b))
  }
}

/** Blocks are numbered in creation order: 7.blk. */
function numberOf(block: string): number {
  return Number(/(\d+)\.blk$/.exec(block)?.[1] ?? 0)
}
