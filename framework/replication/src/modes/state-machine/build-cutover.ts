import { WrongBuild } from "@lockstep/actor"
import {
  type StoredBatchResult,
  type Attestation,
  type Build,
  type ClientId,
  type Digest,
  describeBuildDifferences,
  encodeBuildAnnouncement,
  encodeAbandonBuildEntry,
  type Envelope,
  type ReplicaId,
  type Roster,
  type Schema,
  SEMANTICS_VERSION,
  semanticsVersionOf,
} from "@lockstep/core"
import type { BuildStatus } from "../../protocol/status.ts"
import type { CheckpointHeader } from "./checkpoint.ts"
import type { StableCheckpoint } from "./attestation-tally.ts"
import {
  canTakeOverStateFromBuild,
  ActiveBuildTracker,
  type BuildActivation,
} from "./active-build-tracker.ts"
import type { StateMachineReplicaOptions } from "./options.ts"

/** Retry interval, in ticks, for a build announcement that has not appeared in the log. */
const ANNOUNCE_RETRY_TICKS = 2

/**
 * A batch result that the replica withholds from its caller during a build change, until enough replicas have
 * persisted a checkpoint that covers it.
 */
interface HeldResult {
  readonly client: ClientId
  readonly answer: StoredBatchResult
}

/**
 * Tracks one replica's part in switching the group to a new build of the application code. The replica
 * executes and votes only while its own build is the active one. Otherwise it reads the log without executing
 * it.
 */
export class BuildCutover {
  readonly #replica: ReplicaId
  readonly #built: Build | undefined
  readonly #acceptsEngines: boolean
  readonly #mayWaive: boolean
  readonly #firstSemantics: number
  readonly #stated: ActiveBuildTracker
  /**
   * Whether this replica announces its build in the log. Only a replica that persists complete checkpoints
   * does so, because the next build must start from one.
   */
  readonly #participates: boolean
  /**
   * Set while this replica's build takes over from the previous build. The replica re-executes the entries up
   * to this log position, and withholds their results until it gets there.
   */
  #takesOverAt: number | undefined
  #isFollowing = false
  #isLeaving = false
  #held: Array<HeldResult> = []
  #lastAnnounced = ""
  #ticks = 0

  constructor(
    options: StateMachineReplicaOptions,
    how: { readonly votes: number; readonly roster: Roster; readonly keepsCopies: boolean },
  ) {
    const { replica, build, acceptsEngines, mayWaive, takesOverAt, shelf, checkpointEveryBatches } = options
    this.#firstSemantics = options.semantics ?? SEMANTICS_VERSION
    this.#replica = replica
    this.#built = build
    this.#acceptsEngines = acceptsEngines === true
    this.#mayWaive = mayWaive === true
    this.#takesOverAt = takesOverAt
    this.#stated = new ActiveBuildTracker(how.votes, how.roster)
    this.#participates = shelf !== undefined && checkpointEveryBatches !== undefined && how.keepsCopies
  }

  /**
   * The build that this replica announces; normally the one it runs. If `acceptsEngines` is set and the
   * active build has the same code on another JavaScript engine, the replica announces the active build
   * instead.
   */
  get #own(): Build | undefined {
    const stated = this.#stated.statement?.build
    return this.#acceptsEngines && stated?.code === this.#built?.code ? stated : this.#built
  }

  /** Whether the replica reads the log without executing it. */
  get isFollowing(): boolean {
    return this.#isFollowing
  }

  /**
   * Whether a rolling restart may proceed to the next replica. True if this replica executes the log. Also
   * true once it has announced its build in the log and persisted checkpoints cover all results that callers
   * may have received.
   */
  get isReady(): boolean {
    if (!this.#isFollowing) return true
    const isAnnounced = this.#stated.announcementOf(this.#replica)?.build.digest === this.#own?.digest
    return isAnnounced && this.#stated.uncertified === undefined
  }

  /** Whether the replica is re-executing the previous build's entries, and still withholds the results. */
  get takesOver(): boolean {
    return this.#takesOverAt !== undefined
  }

  /**
   * The version of the framework's command execution rules that applies to the last entry read. The log
   * determines this version, so a replay uses the same rules.
   */
  get semantics(): number {
    const { statement } = this.#stated
    return statement === undefined ? this.#firstSemantics : semanticsVersionOf(statement.build)
  }

  get isStated(): boolean {
    return this.#stated.statement !== undefined
  }

  /** The active build and each replica's announced build, encoded for a checkpoint header. */
  get encoded(): Uint8Array | undefined {
    return this.#stated.encode()
  }

  /**
   * Restores the build state from a checkpoint header. Throws WrongBuild if this build could never use that
   * checkpoint.
   */
  restore({ builds, roster, seq }: CheckpointHeader): void {
    if (builds === undefined) return
    this.#stated.restore(builds, roster)
    this.#isFollowing = this.#takesOverAt === undefined && !this.#isOwnBuildActive
    const { statement } = this.#stated
    if (this.#own !== undefined && statement !== undefined && !this.#isOwnBuildActive)
      assertCanSucceed(this.#own, statement.build, seq)
  }

  /**
   * Updates the build state from a log entry, before the entry is executed. If the entry changes the active
   * build, returns a description of that change.
   */
  read(
    entry: { readonly seq: number; readonly timeNs: bigint; readonly source: string },
    envelope: Envelope | undefined,
  ): BuildActivation | undefined {
    const change = this.#stated.read(entry.seq, entry.timeNs, envelope, entry.source)
    if (this.#takesOverAt !== undefined) {
      if (entry.seq < this.#takesOverAt) return change
      this.#takesOverAt = undefined
      this.#isFollowing = !this.#isOwnBuildActive
    } else if (change !== undefined) {
      // A replica that has run the first active build from the start just continues.
      this.#isFollowing = this.#isFollowing || change.since > 0 || !this.#isOwnBuildActive
    }
    if (this.#isFollowing) this.#held = []
    return change
  }

  reconfigured(roster: Roster, seq: number, timeNs: bigint): void {
    this.#stated.reconfigured(roster, seq, timeNs)
  }

  /** Updates the build state after an operator has declared new class versions in the log. */
  upgraded(schema: Schema): void {
    this.#stated.upgraded(schema)
  }

  /** Whether an attestation was made by the active build. Those of other builds are ignored. */
  counts(attestation: Attestation): boolean {
    return this.#stated.counts(attestation)
  }

  /**
   * Whether a pending build change requires this replica to take a checkpoint at log position `seq`. All
   * executing replicas take one at the same position.
   */
  isMarked(seq: number): boolean {
    return this.#takesOverAt === undefined && !this.#isFollowing && this.#stated.isMarked(seq)
  }

  /**
   * Whether a batch result may be sent to its client now. If it may not and `isDue` is set, an executing
   * replica queues the result, and `released()` returns it later.
   */
  mayReply(client: ClientId, answer: StoredBatchResult, isDue = false): boolean {
    if (!this.#isFollowing && this.#takesOverAt === undefined && this.#stated.mayAnswer(answer.seq))
      return true
    if (isDue && !this.#isFollowing) this.#held.push({ client, answer })
    return false
  }

  /** Removes and returns the held results that may now be sent. */
  *released(): Generator<HeldResult> {
    while (this.#held.length > 0 && this.#takesOverAt === undefined) {
      const [next] = this.#held
      if (next === undefined || !this.#stated.mayAnswer(next.answer.seq)) return
      this.#held.shift()
      yield next
    }
  }

  /** The checkpoint to fetch, if this replica's build has become active and needs its starting state. */
  get due(): { readonly certified: StableCheckpoint; readonly takesOverAt: number | undefined } | undefined {
    const { certified, statement } = this.#stated
    if (!this.#isFollowing || !this.#isOwnBuildActive || certified === undefined || statement === undefined)
      return undefined
    // A checkpoint at or after the activation was already taken by this build.
    return { certified, takesOverAt: certified.seq < statement.at ? statement.at : undefined }
  }

  /**
   * Marks the replica as shutting down. Its next build announcement in the log tells the other replicas so.
   */
  leave(): void {
    this.#isLeaving = true
  }

  get mayLeave(): boolean | undefined {
    return this.#own === undefined || !this.#participates ? undefined : this.#stated.mayLeave(this.#replica)
  }

  tick(): void {
    this.#ticks++
  }

  /**
   * Returns the build announcement to append to the log; undefined if it is already there or was just sent.
   * `seen` is the last position read.
   */
  announcement(seen: number): Uint8Array | undefined {
    if (this.#own === undefined || !this.#participates) return undefined
    const { knowsAll } = this.#stated
    const logged = this.#stated.announcementOf(this.#replica)
    const isKnown =
      logged?.build.digest === this.#own.digest &&
      logged.isLeaving === this.#isLeaving &&
      (logged.knowsAll || !knowsAll || this.isStated)
    const wanted = `${this.#isLeaving} ${knowsAll}`
    if (isKnown || (this.#lastAnnounced === wanted && this.#ticks < ANNOUNCE_RETRY_TICKS)) return undefined
    this.#lastAnnounced = wanted
    this.#ticks = 0
    return encodeBuildAnnouncement({
      replica: this.#replica,
      build: this.#own,
      isLeaving: this.#isLeaving,
      knowsAll,
      seen,
    })
  }

  /**
   * A waiver to append to the log, if one is needed. A waiver lets a new build take over although no
   * checkpoint covers the last results of the old build. Produced only if the `mayWaive` option is set.
   */
  get waiver(): Uint8Array | undefined {
    const { abandonedUpTo } = this.#stated
    if (!this.#mayWaive || abandonedUpTo === undefined || this.#ticks < ANNOUNCE_RETRY_TICKS) return undefined
    this.#ticks = 0
    return encodeAbandonBuildEntry(abandonedUpTo)
  }

  get status(): BuildStatus | undefined {
    const { statement } = this.#stated
    if (statement === undefined) return undefined
    return {
      stated: statement.build.digest,
      own: this.#built?.digest,
      executes: !this.#isFollowing && this.#takesOverAt === undefined,
      since: statement.since,
      differences: this.#differences,
    }
  }

  /**
   * Why the replica does not execute and what to do about it, for operators; undefined if it runs the active
   * build.
   */
  get waitReason(): string | undefined {
    const { statement, uncertified } = this.#stated
    if (!this.#isFollowing || statement === undefined || this.#isOwnBuildActive) return undefined
    const what = `this replica's build (code version) differs from the build that the group currently executes (${summarizeDifferences(this.#differences)})`
    if (uncertified === undefined)
      return `${what}. This replica reads the log but executes no commands. The group switches to this replica's build once enough replicas run the same build`
    const { from, to } = uncertified
    const engine = statement.build.parts.get("Node")
    return `${what}. The group cannot switch builds yet: callers may have received results for log entries ${from} to ${to}, but too few replicas have checkpointed those entries. Start one of the group's replicas with the old build ${statement.build.digest.slice(0, 8)}${engine === undefined ? "" : ` (Node ${engine})`}. Wait until that replica is ready, then restart that replica with the build that you are deploying`
  }

  get #differences(): ReadonlyArray<string> {
    const { statement } = this.#stated
    return statement === undefined || this.#built === undefined
      ? []
      : describeBuildDifferences(statement.build, this.#built)
  }

  get #isOwnBuildActive(): boolean {
    const stated: Digest | undefined = this.#stated.statement?.build.digest
    return stated === undefined || this.#own === undefined || stated === this.#own.digest
  }
}

/** Throws WrongBuild if the build `own` can never use the state left by the active build. */
function assertCanSucceed(own: Build, stated: Build, seq: number): void {
  for (const [type, { version, fields }] of stated.classes) {
    const next = own.classes.get(type)
    if (next === undefined)
      throw new WrongBuild(type, "whose class is not in this build", "start a build that includes the class")
    if (next.version < version)
      throw new WrongBuild(
        type,
        `at version ${version}, but this build has only version ${next.version} of its class`,
        "start the build that wrote the checkpoint, or a later build",
      )
    if (next.version > version) continue
    const missing = fields.filter((field) => !next.fields.includes(field))
    const added = next.fields.filter((field) => !fields.includes(field))
    if (missing.length + added.length > 0)
      throw new WrongBuild(
        type,
        `at version ${version} (log entry ${seq}). In this build the class ${describeFieldChanges(missing, added)}, but the class version was not raised`,
        `raise the class to version ${version + 1}, and add a migration from version ${version} that produces the new fields`,
      )
  }
  if (!canTakeOverStateFromBuild(own.classes, stated.classes))
    throw new Error(
      "internal error: this build passed the per-class compatibility checks, but cannot load the state written by the group's current build",
    )
}

function describeFieldChanges(missing: ReadonlyArray<string>, added: ReadonlyArray<string>): string {
  const phrases = [
    ...(added.length > 0 ? [`also has ${added.map((field) => `\`${field}\``).join(", ")}`] : []),
    ...(missing.length > 0 ? [`lacks ${missing.map((field) => `\`${field}\``).join(", ")}`] : []),
  ]
  return phrases.join(" and ")
}

/**
 * Formats the differences between two builds for a message. Lists only the first three, because a framework
 * update can produce a very long list.
 */
function summarizeDifferences(all: ReadonlyArray<string>): string {
  const [shown, more] = [all.slice(0, 3), all.length - 3]
  return more > 0 ? `${shown.join(", ")} and ${more} more` : shown.join(", ") || "its digest differs"
}
