import {
  type Build,
  type Digest,
  invariant,
  repeatsBuild,
  type ReplicaId,
  type Roster,
  type Schema,
} from "@lockstep/core"
import { agreesOnCode } from "./earlier/rules.ts"
import { STATE_MACHINE_ENTRIES, type StateMachineEnvelope } from "./entries.ts"
import type { StateMachineReplicaOptions } from "./options.ts"

type CodeAnnouncement = Extract<StateMachineEnvelope, { _tag: "CodeAnnouncement" }>

/** Retry interval, in ticks, for an announcement that has not appeared in the log. */
const RETRY_TICKS = 2

/** The replicated state of a partition that the agreement reads, as of the last entry. */
interface AgreeingPartition {
  readonly voter: { readonly roster: Roster }
  readonly cutover: { readonly semantics: number }
  readonly schema: { readonly schema: Schema }
}

interface Holding {
  readonly votes: number
  /** False if checkpoints are stored as shards. */
  readonly keepsCopies: boolean
}

/**
 * Fixes the code that executes the log of a group with erasure-coded checkpoints. Such a group cannot switch builds by
 * itself, so the first code that a quorum of voters announces stays until an operator declares other class versions.
 *
 * A replica releases nothing before that agreement, and executes nothing after it if its own code differs. So no
 * replica can contradict a result that a caller has seen, whatever its disk holds.
 */
export class CodeAgreement {
  /** The agreed `Build.code`. It is replicated state, which checkpoint headers carry. */
  agreed: Digest | undefined
  readonly #options: StateMachineReplicaOptions
  readonly #holding: Holding
  readonly #partition: AgreeingPartition
  /** The announcements since the last checkpoint. Voters repeat them after it, so that no header needs them. */
  readonly #logged = new Map<ReplicaId, Digest>()
  #ticksUntilRetry = 0

  constructor(options: StateMachineReplicaOptions, holding: Holding, partition: AgreeingPartition) {
    this.#holding = holding
    this.#options = options
    this.#partition = partition
  }

  /** Whether this replica may execute only the agreed code. */
  get isBinding(): boolean {
    return !this.#holding.keepsCopies && boundBuildOf(this.#options) !== undefined
  }

  /** Whether this replica releases nothing until the voters have agreed. */
  get isAwaited(): boolean {
    return this.isBinding && this.#isOpen
  }

  /** Tells operators why the voters have not agreed, if their code differs. */
  get waitReason(): string | undefined {
    return this.isAwaited && new Set(this.#logged.values()).size > 1
      ? "this group answers no calls until a quorum of its voters runs the same code, packages and variables, but another voter's differ. Start the voters with the same code. If each machine bundles it, give the build a name with `build` or LOCKSTEP_BUILD"
      : undefined
  }

  get #isOpen(): boolean {
    const { semantics } = this.#partition.cutover
    return this.agreed === undefined && !this.#holding.keepsCopies && agreesOnCode(semantics)
  }

  /** Applies an announcement in the log. Returns true if the voters agree at this entry. */
  read({ replica, schema, code }: CodeAnnouncement): boolean {
    const [{ voters }, { number }] = [this.#partition.voter.roster, this.#partition.schema.schema]
    if (!this.#isOpen || schema !== number || !voters.includes(replica)) return false
    this.#logged.set(replica, code)
    if (voters.filter((voter) => this.#logged.get(voter) === code).length < this.#holding.votes) return false
    this.agreed = code
    this.#logged.clear()
    return true
  }

  /** Handles a checkpoint at the last entry read. */
  checkpointed(): void {
    if (this.#logged.delete(this.#options.replica)) this.#ticksUntilRetry = 0
    this.#logged.clear()
  }

  tick(): void {
    this.#ticksUntilRetry--
  }

  /** Returns the entry that this replica appends now, if any. */
  takeAnnouncement(): Uint8Array | undefined {
    if (!this.isAwaited || this.#ticksUntilRetry > 0) return undefined
    const { replica, build } = this.#options
    invariant(build !== undefined, "only a replica with a build awaits the agreement")
    const [{ voters }, { number }] = [this.#partition.voter.roster, this.#partition.schema.schema]
    if (this.#logged.get(replica) === build.code || !voters.includes(replica)) return undefined
    this.#ticksUntilRetry = RETRY_TICKS
    return STATE_MACHINE_ENTRIES.encode("CodeAnnouncement", { replica, schema: number, code: build.code })
  }
}

/** Whether a replica gives the results of the `agreed` code. A later Lockstep with the same classes does. */
export function mayExecuteUnder(agreed: Digest | undefined, options: BuildOptions): boolean {
  const own = boundBuildOf(options)
  if (agreed === undefined || own === undefined) return true
  return own.code === agreed || repeatsBuild(own, { code: agreed })
}

export type BuildOptions = Pick<StateMachineReplicaOptions, "build" | "mayWaive">

/** Returns the build that the agreement binds. In development, code may change at every start. */
function boundBuildOf({ build, mayWaive }: BuildOptions): Build | undefined {
  return mayWaive === true ? undefined : build
}
