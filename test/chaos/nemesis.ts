import type { Random } from "@lockstep/testing"
import { faultsMax } from "./actors.ts"
import type { Scope } from "./network.ts"
import { canFillDisks } from "./replica-store.ts"
import type { BlockDamage, BlockKind } from "./server-store.ts"
import { SERVERS } from "./servers.ts"

/** The node that gets a fault. */
export type Target =
  | { readonly _tag: "Server"; readonly index: number }
  | { readonly _tag: "Replica"; readonly index: number }
  | { readonly _tag: "Client"; readonly index: number }

/** The effect of a fault on its target. */
export type Harm =
  /** SIGKILL, then a restart at the end. */
  | { readonly _tag: "Killed" }
  /** SIGSTOP, then SIGCONT at the end. */
  | { readonly _tag: "Paused" }
  /** The target's links are cut, in one or both directions. */
  | { readonly _tag: "Cut"; readonly scope: Scope; readonly ways: "out" | "in" | "both" }
  /** The target's links are slow and lose packets. */
  | {
      readonly _tag: "Slowed"
      readonly scope: Scope
      readonly delayMs: number
      readonly loss: number
    }
  /** The target's connections are reset repeatedly. */
  | { readonly _tag: "Torn"; readonly scope: Scope; readonly everyMs: number }
  /** A replica is killed, and restarted on an earlier copy of its store. */
  | { readonly _tag: "RolledBack"; readonly copy: "first" | "last" }
  /** A replica is killed, and restarted with flipped bits in its store. */
  | { readonly _tag: "Damaged"; readonly flips: number; readonly seed: number }
  /** A replica is killed, and restarted without a store. */
  | { readonly _tag: "Deleted" }
  /** A replica cannot write to its disk. */
  | { readonly _tag: "Full" }
  /**
   * A server is killed, and restarted with corrupt blocks. The fault lasts until the log is truncated past
   * those blocks.
   */
  | {
      readonly _tag: "Corrupted"
      readonly blocks: BlockKind
      readonly damage: BlockDamage
      readonly seed: number
    }

export interface Fault {
  readonly target: Target
  readonly harm: Harm
  readonly durationMs: number
}

/**
 * Simultaneous faults. An episode affects at most f replicas and one server, including their recovery time.
 */
export type Episode = ReadonlyArray<Fault>

/** The nodes that the nemesis can choose from. */
export interface Victims {
  readonly clients: ReadonlyArray<unknown>
  readonly replicas: ReadonlyArray<{ readonly replica: string }>
  readonly liar: string | undefined
}

/** The number of replicas that may get a fault at once, besides the lying one. */
export function replicasMax({ liar }: Pick<Victims, "liar">): number {
  return faultsMax - (liar === undefined ? 0 : 1)
}

/** Generates one episode, deterministically for a seed. */
export function generateEpisode(random: Random, victims: Victims): Episode {
  const struck = victims.replicas.flatMap(({ replica }, index) => (replica === victims.liar ? [] : [index]))
  const replicas = random.shuffle(struck).slice(0, random.integer(0, replicasMax(victims)))
  const hasServer = replicas.length === 0 || random.chance(0.35)
  const client = replicas.length === 0 && random.chance(0.12)
  if (client) return [draw(random, { _tag: "Client", index: random.integer(0, victims.clients.length - 1) })]
  const faults = replicas.map((index) => draw(random, { _tag: "Replica", index }))
  if (!hasServer) return faults
  const server = draw(random, { _tag: "Server", index: random.integer(0, SERVERS - 1) })
  // A corrupt server can make replicas halt, so no other replica gets a fault in the same episode.
  return server.harm._tag === "Corrupted" ? [server] : [...faults, server]
}

/** Describes a fault: "n1 killed for 3.2 s", "r2 cut from all (inbound) for 0.7 s". */
export function describe({ target, harm, durationMs }: Fault): string {
  return `${nameOf(target)} ${detail(harm)} for ${(durationMs / 1000).toFixed(1)} s`
}

/** Returns the category under which a fault is counted: "server killed". */
export function kindOf({ target, harm }: Fault): string {
  return `${target._tag.toLowerCase()} ${KINDS[harm._tag]}`
}

/** Returns the target's node name. */
export function nameOf(target: Target): string {
  switch (target._tag) {
    case "Server":
      return `n${target.index}`
    case "Replica":
      return `r${target.index}`
    case "Client":
      return `client-${target.index}`
  }
}

function draw(random: Random, target: Target): Fault {
  const durationMs = Math.round(500 + Math.min(9500, random.exponential(3000)))
  const harm = generateHarm(random, target)
  // A full disk must last long enough for a checkpoint to fail.
  return { target, harm, durationMs: harm._tag === "Full" ? durationMs + 1500 : durationMs }
}

function generateHarm(random: Random, target: Target): Harm {
  const scope: Scope =
    target._tag === "Server" ? random.pick(["all", "all", "servers", "others"] as const) : "all"
  const kind = random.pick(HARMS[target._tag])
  switch (kind) {
    case "Killed":
    case "Paused":
    case "Deleted":
      return { _tag: kind }
    case "Cut":
      return { _tag: kind, scope, ways: random.pick(["both", "both", "out", "in"] as const) }
    case "Slowed":
      return { _tag: kind, scope, delayMs: random.integer(5, 150), loss: random.real() * 0.2 }
    case "Torn":
      return { _tag: kind, scope, everyMs: random.integer(100, 1500) }
    case "RolledBack":
      return { _tag: kind, copy: random.pick(["first", "last"] as const) }
    case "Damaged":
      return { _tag: kind, flips: random.integer(1, 40), seed: random.bits() }
    case "Full":
      // Substitutes a fault without using the generator, so a seed gives the same sequence on every machine.
      return canFillDisks ? { _tag: kind } : { _tag: "Deleted" }
    case "Corrupted": {
      const blocks = random.pick(["log", "log", "Raft log"] as const)
      const damage = random.pick(["flipped", "flipped", "cut off"] as const)
      return { _tag: kind, blocks, damage, seed: random.bits() }
    }
  }
}

/** Repeated entries are proportionally more likely. */
const HARMS: Readonly<Record<Target["_tag"], ReadonlyArray<Harm["_tag"]>>> = {
  Client: ["Cut", "Slowed", "Torn"],
  Server: ["Killed", "Killed", "Paused", "Paused", "Cut", "Cut", "Slowed", "Torn", "Corrupted"],
  Replica: [
    "Killed",
    "Killed",
    "Paused",
    "Paused",
    "Cut",
    "Cut",
    "Slowed",
    "Torn",
    "RolledBack",
    "RolledBack",
    "Damaged",
    "Damaged",
    "Deleted",
    "Full",
    "Full",
  ],
}

const KINDS: Readonly<Record<Harm["_tag"], string>> = {
  Killed: "killed",
  Paused: "paused",
  Cut: "cut",
  Slowed: "slowed",
  Torn: "torn",
  RolledBack: "rolled back",
  Damaged: "store damaged",
  Deleted: "store deleted",
  Full: "disk full",
  Corrupted: "blocks damaged",
}

function detail(harm: Harm): string {
  switch (harm._tag) {
    case "Killed":
      return "killed"
    case "Paused":
      return "paused"
    case "Cut": {
      const ways = { both: "both ways", out: "outbound", in: "inbound" }[harm.ways]
      return `cut from ${OTHERS[harm.scope]} (${ways})`
    }
    case "Slowed":
      return `slowed to ${OTHERS[harm.scope]} (${harm.delayMs} ms, ${(100 * harm.loss).toFixed(0)} % lost)`
    case "Torn":
      return `connections to ${OTHERS[harm.scope]} reset every ${harm.everyMs} ms`
    case "RolledBack":
      return `killed, its store rolled back to its ${harm.copy} copy`
    case "Damaged":
      return `killed, ${harm.flips} bits of its store flipped`
    case "Deleted":
      return "killed, its store deleted"
    case "Full":
      return "with a full disk"
    case "Corrupted":
      return `killed, blocks of its ${harm.blocks} ${harm.damage}`
  }
}

const OTHERS: Readonly<Record<Scope, string>> = {
  all: "all",
  servers: "the servers",
  others: "replicas and clients",
}
