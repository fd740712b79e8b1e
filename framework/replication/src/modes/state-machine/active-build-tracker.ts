import { OUTBOX_CLASS } from "@lockstep/actor"
import {
  type Attestation,
  type Build,
  type ClassSummary,
  ByteReader,
  ByteWriter,
  buildIdentityOf,
  isSameBuild,
  invariant,
  areClassVersionsEqual,
  Malformed,
  readBuild,
  repeatsBuild,
  ReplicaId,
  type Roster,
  type BuildAnnouncementEntry,
  type Schema,
  writeBuild,
  semanticsVersionOf,
} from "@lockstep/core"
import { CheckpointAttestationTally, type StableCheckpoint } from "./attestation-tally.ts"
import { beginsWithBuildUnder, confirmsAgain, holdsWhileMixed } from "./earlier/rules.ts"
import { type StateMachineEnvelope } from "./entries.ts"
import { canSucceed, changesVersions } from "./succession.ts"

/**
 * How long the announcements must stay unchanged before replicas reply immediately although a voter has stopped.
 * Until then, replicas withhold each result until a checkpoint covers it. Immediate replies also require that at
 * least f+1 voters run the active build. The time is measured by log timestamps.
 */
const SETTLED_NS = 600_000_000_000n

export interface TrackedLog {
  readonly votes: number
  readonly roster: Roster
  readonly semantics: number
}

/** Describes which build executes the log, and at which log entry that build became active. */
export interface BuildActivation {
  readonly build: Build
  /**
   * Log position of the checkpoint from which the build takes over. The build executes all entries after this
   * position. 0 for the group's first build.
   */
  readonly since: number
  /** Position of the entry that activated the build. */
  readonly at: number
  /** Whether the build's class versions differ from the previous build's. */
  readonly isUpgrade: boolean
  readonly before: Build | undefined
}

/** A replica's latest announcement of the build it runs. */
interface BuildAnnouncement {
  readonly build: Build
  readonly isLeaving: boolean
  readonly isConfirmed: boolean
  readonly at: number
}

/**
 * Determines from the log which build is active. The active build is the one that executes the log's entries.
 * Every replica feeds the same entries to this tracker, whichever build the replica runs. All replicas
 * therefore agree on the active build at every log position.
 *
 * While all voters run the same build, replicas send results immediately. While builds differ, replicas
 * withhold each result until a certified checkpoint covers the result's entry. A checkpoint is certified once
 * f+1 voters have persisted it.
 *
 * A new build takes over from the last certified checkpoint. Results that the old build computed after that
 * checkpoint were never sent, and are discarded. The new build therefore cannot contradict a result that a
 * caller has seen. After a crash, callers may have seen later results. Only a build that repeats them takes over then.
 *
 * The first build becomes active once f+1 voters run it, and nothing is answered before its first certificate. A
 * log that an earlier version of Lockstep has created needs every voter, because its replicas may not support this
 * protocol, and they answer without an active build.
 */
export class ActiveBuildTracker {
  /** Whether the log gets its first build from f+1 voters, before it answers anything. */
  readonly beginsWithBuild: boolean
  readonly #votes: number
  #roster: Roster
  #stated: BuildActivation | undefined
  readonly #announcements = new Map<ReplicaId, BuildAnnouncement>()
  #certificates: CheckpointAttestationTally
  /**
   * The log position at which this tracker has requested a checkpoint. Reset to 0 once a quorum of voters has
   * persisted that checkpoint, and 0 if no checkpoint is requested.
   */
  #mark = 0
  /** Position of the last entry that a caller expects a result for. */
  #lastCall = 0
  /**
   * The log position up to which replicas may have sent results to callers immediately. For later entries,
   * replicas withhold each result until a checkpoint covers it, unless immediate replies have resumed.
   */
  #answered = 0
  #isImmediate = false
  /** Position and log time of the last change to the roster or to a replica's build. */
  #changedAt = 0
  #changedNs = 0n
  /**
   * True once an operator has declared a schema whose class versions differ from those of the active build.
   * The active build executes no further log entries after that.
   */
  #hasEnded = false

  /**
   * `votes` is the number of voters that must persist a checkpoint to certify it. `semantics` is the version of the
   * execution rules under which the log was created.
   */
  constructor({ votes, roster, semantics }: TrackedLog) {
    this.beginsWithBuild = beginsWithBuildUnder(semantics)
    this.#votes = votes
    this.#roster = roster
    this.#certificates = this.#newCertificates()
  }

  /** The build that executes the log, and the entry at which it became active. Undefined before the first. */
  get statement(): BuildActivation | undefined {
    return this.#stated
  }

  /**
   * The latest checkpoint that f+1 voters have persisted. The checkpoint was taken by the active build, or by
   * the build that was active before it.
   */
  get certified(): StableCheckpoint | undefined {
    return this.#certificates.durable
  }

  /**
   * Whether the active build has released nothing yet. No caller has a session then, so the state does not depend on
   * the build, and another build takes over without a checkpoint.
   */
  get isProvisional(): boolean {
    return this.beginsWithBuild && this.#stated !== undefined && this.#answered + this.#certifiedSeq === 0
  }

  /** The last position whose result the previous build may have released. */
  get releasedBefore(): number {
    const { since = 0, at = 0 } = this.#stated ?? {}
    return this.#answered < at ? Math.max(since, this.#answered) : since
  }

  /** Whether replicas must take a checkpoint at this entry. */
  isMarked(seq: number): boolean {
    return this.#mark === seq && seq > 0
  }

  /** The position up to which the active build's results may leave a replica. */
  get answerableUpTo(): number {
    if (this.#stated === undefined || this.#isImmediate) return Number.POSITIVE_INFINITY
    return Math.max(this.#answered, this.#certifiedSeq)
  }

  /**
   * The range of log entries whose results callers may have seen, but that no checkpoint on a quorum of
   * voters covers yet. Undefined if there are no such entries, and while replicas reply immediately.
   */
  get uncertified(): { readonly from: number; readonly to: number } | undefined {
    const from = this.#certifiedSeq + 1
    return this.#stated === undefined || this.#isImmediate || this.#answered < from
      ? undefined
      : { from, to: this.#answered }
  }

  /**
   * Detects a blocked switch to a new build. The switch must wait until a checkpoint covers all results that
   * callers have received. If no voter still runs the old build, no replica can take that checkpoint. In that
   * case, the value is the log position of the last such result. Otherwise the value is undefined.
   */
  get abandonedUpTo(): number | undefined {
    const { uncertified } = this
    const isGone = this.#countVotersOn(this.#stated?.build) === 0
    return uncertified !== undefined && isGone && this.#successor() !== undefined ? uncertified.to : undefined
  }

  /** Returns the latest announcement in the log of which build the given replica runs. */
  announcementOf(
    replica: ReplicaId,
  ): Pick<BuildAnnouncement, "build" | "isLeaving" | "isConfirmed"> | undefined {
    return this.#announcements.get(replica)
  }

  /** The builds that the voters run, in the order of the roster. */
  get runningBuilds(): ReadonlyArray<Build> {
    return this.#roster.voters.flatMap((voter) => {
      const announcement = this.#announcements.get(voter)
      return announcement?.isLeaving === false ? announcement.build : []
    })
  }

  /** The voters that run the active build, and are not leaving. */
  get executingVoters(): ReadonlyArray<ReplicaId> {
    return this.#votersOn(this.#stated?.build)
  }

  /** Whether `replica`, by announcing `build`, would take the log from a build that has a quorum without it. */
  wouldDisplace(replica: ReplicaId, build: Build): boolean {
    const active = this.#stated?.build
    if (active === undefined || isSameBuild(active, build) || !this.#roster.voters.includes(replica))
      return false
    const others = (one: Build): number => this.#countVotersOn(one, replica)
    return others(active) >= this.#votes && others(build) + 1 >= others(active)
  }

  /** Whether a replica may let its announcement count towards the first build. */
  get mayConfirm(): boolean {
    return this.beginsWithBuild || this.#roster.voters.every((voter) => this.#announcements.has(voter))
  }

  /**
   * Whether a replica may shut down. Two conditions must hold. First, the replica must have announced in the
   * log that it is leaving. Second, a quorum must have persisted a checkpoint that covers all results sent to
   * callers so far.
   */
  mayLeave(replica: ReplicaId): boolean {
    if (this.#stated === undefined) return true
    if (this.#announcements.get(replica)?.isLeaving !== true || this.uncertified !== undefined) return false
    const staying = this.#roster.voters.filter((voter) => this.#announcements.get(voter)?.isLeaving === false)
    // With a quorum of one, the only attestation may be the leaving replica's own.
    return (
      this.#votes > 1 ||
      staying.length === 0 ||
      staying.some((voter) => this.#certificates.attested(this.#certifiedSeq, voter)?.durable === true)
    )
  }

  /**
   * Processes a log entry. If the entry activates a different build, returns the description of that
   * activation. Otherwise returns undefined.
   */
  read(seq: number, timeNs: bigint, envelope: StateMachineEnvelope | undefined): BuildActivation | undefined {
    if (envelope?._tag === "BuildAnnouncement") this.#handleAnnouncement(envelope, seq, timeNs)
    if (this.#stated === undefined)
      return envelope?._tag === "BuildAnnouncement" ? this.#begin(seq, timeNs) : undefined
    // A messaging entry sends messages as a call does, so a new build must not execute it again either.
    const isMessaging = envelope?._tag === "Messaging" && this.#stated.build.classes.has(OUTBOX_CLASS.type)
    const isCall = envelope?._tag === "Batch" || envelope?._tag === "Opening"
    if (isCall || isMessaging || envelope?._tag === "Split") {
      if (!this.#hasEnded) this.#lastCall = seq
    } else if (envelope?._tag === "Attestation") this.#attest(envelope)
    else if (envelope?._tag === "AbandonBuild" && envelope.answered === this.#answered)
      this.#answered = Math.min(this.#answered, this.#certifiedSeq)
    return this.#isImmediate ? undefined : this.#settle(seq, timeNs)
  }

  /**
   * Handles a checkpoint that is taken before the first build is active. Such a checkpoint holds no
   * announcements, so a replica that restarts from it would miss an activation that rests on earlier ones. The
   * voters must therefore confirm again.
   * Returns true if a confirmation was withdrawn.
   */
  withdrawConfirmations(): boolean {
    if (this.#stated !== undefined) return false
    let isWithdrawn = false
    for (const [replica, announcement] of this.#announcements) {
      if (!confirmsAgain(announcement.build)) continue
      const isEarlier = !beginsWithBuildUnder(semanticsVersionOf(announcement.build))
      isWithdrawn ||= announcement.isConfirmed
      // A restarted replica cannot tell which later announcements are stale, so none may count as stale.
      this.#announcements.set(replica, {
        ...announcement,
        isConfirmed: false,
        at: isEarlier ? announcement.at : 0,
      })
    }
    return isWithdrawn
  }

  /** Switches to a new roster. */
  reconfigured(roster: Roster, seq: number, timeNs: bigint): void {
    this.#roster = roster
    this.#certificates.adopt(roster.voters)
    const names = new Set([...roster.voters, ...roster.standbys])
    for (const replica of this.#announcements.keys())
      if (!names.has(replica)) this.#announcements.delete(replica)
    if (this.#stated !== undefined) this.#holdResults(seq, timeNs)
  }

  /**
   * Handles a log entry in which an operator declares new class versions. If the active build has different
   * class versions, that build stops executing at this entry and takes its final checkpoint there.
   */
  upgraded({ versions }: Schema): void {
    const { classes = new Map<string, ClassSummary>() } = this.#stated?.build ?? {}
    const own = new Map([...classes].map(([type, { version }]) => [type, version]))
    if (this.#stated !== undefined && !areClassVersionsEqual(own, versions)) this.#hasEnded = true
  }

  /**
   * Whether a replica's attestation comes from the active build, which is the version of the application code
   * that executes the log. Always true before the first build is active.
   */
  counts({ replica, seq }: Attestation): boolean {
    if (this.#stated === undefined) return true
    return isSameBuild(this.#announcements.get(replica)?.build, this.#stated.build) && seq >= this.#stated.at
  }

  #handleAnnouncement(announcement: BuildAnnouncementEntry, seq: number, timeNs: bigint): void {
    const { replica, build, isLeaving, isConfirmed, seen } = announcement
    const { voters, standbys } = this.#roster
    const before = this.#announcements.get(replica)
    const isNamed = voters.includes(replica) || standbys.includes(replica)
    // Ignore stale announcements: a later incarnation of a replica has read those of the earlier one.
    if (!isNamed || seen < (before?.at ?? 0)) return
    this.#announcements.set(replica, { build, isLeaving, isConfirmed, at: seq })
    const isChanged = !isSameBuild(before?.build, build) || before?.isLeaving !== isLeaving
    if (isChanged && this.#stated !== undefined) this.#holdResults(seq, timeNs)
  }

  /**
   * Stops immediate replies from this log entry onwards. Each later result is withheld until a quorum of
   * voters has persisted a checkpoint that covers it.
   */
  #holdResults(seq: number, timeNs: bigint): void {
    if (this.#isImmediate) {
      this.#answered = this.#lastCall
      this.#isImmediate = false
    }
    this.#changedAt = seq
    this.#changedNs = timeNs
  }

  /** Activates the group's first build if enough voters have confirmed it since the last checkpoint. */
  #begin(seq: number, timeNs: bigint): BuildActivation | undefined {
    const { voters } = this.#roster
    const confirmed = voters.filter((voter) => this.#announcements.get(voter)?.isConfirmed === true)
    const running = confirmed.flatMap((voter) => {
      const announcement = this.#announcements.get(voter)
      return announcement?.isLeaving === false ? announcement.build : []
    })
    const isHeld = (build: Build): boolean =>
      this.beginsWithBuild && beginsWithBuildUnder(semanticsVersionOf(build))
    const build = running.find(
      (one) =>
        running.filter((other) => isSameBuild(other, one)).length >=
        (isHeld(one) ? this.#votes : voters.length),
    )
    if (build === undefined) return undefined
    // Not every replica has read the other announcements.
    for (const replica of this.#announcements.keys())
      if (!confirmed.includes(replica)) this.#announcements.delete(replica)
    this.#certificates = this.#newCertificates()
    this.#lastCall = this.#changedAt = this.#mark = seq
    this.#answered = isHeld(build) ? 0 : seq
    this.#changedNs = timeNs
    return (this.#stated = { build, since: 0, at: seq, isUpgrade: false, before: undefined })
  }

  /**
   * Counts a replica's attestation towards the quorum. The report is ignored if the replica made it under a
   * different roster. The report is also ignored if the replica does not run the active version of the
   * application code, because another version's checkpoint does not confirm the active version's state.
   */
  #attest(attestation: Attestation): void {
    if (this.counts(attestation) && attestation.epoch === this.#roster.epoch)
      this.#certificates.add(attestation)
  }

  /**
   * Runs after each log entry while results are being withheld because of a build or roster change. Does at
   * most one of three things: activates a new build, goes back to replying immediately, or requests a
   * checkpoint so that withheld results can be released.
   */
  #settle(seq: number, timeNs: bigint): BuildActivation | undefined {
    const certified = this.#certifiedSeq
    if (certified >= this.#mark) this.#mark = 0
    const successor = this.#successor()
    if (successor !== undefined && (certified >= this.#answered || this.#mayRepeat(successor))) {
      const before = this.#stated?.build
      const isUpgrade = before !== undefined && changesVersions(before, successor)
      this.#certificates.adopt(this.#roster.voters)
      this.#mark = this.#changedAt = seq
      this.#changedNs = timeNs
      this.#hasEnded = false
      return (this.#stated = { build: successor, since: certified, at: seq, isUpgrade, before })
    }
    const running = this.#countVotersOn(this.#stated?.build)
    const isSettled = timeNs - this.#changedNs > SETTLED_NS && running >= this.#votes && !this.#holdsForMix
    if (certified >= this.#changedAt && (running === this.#roster.voters.length || isSettled)) {
      this.#isImmediate = true
      this.#mark = 0
    } else if (this.#mark === 0 && Math.max(this.#lastCall, this.#changedAt) > certified) this.#mark = seq
    return undefined
  }

  /**
   * Whether a successor may take over although no certificate covers the last answers. `#answered` stays as it is, so
   * that no third build takes over before one does.
   *
   * Replicas of the active build may not know this rule, and go on executing. They must therefore be too few to certify
   * a checkpoint, and so to release a further result.
   */
  #mayRepeat(successor: Build): boolean {
    const active = this.#stated?.build
    if (active === undefined || this.#certifiedSeq === 0 || !repeatsBuild(successor, active)) return false
    const isLeft = (voter: ReplicaId): boolean => isSameBuild(this.#announcements.get(voter)?.build, active)
    return this.#roster.voters.filter(isLeft).length < this.#votes
  }

  /**
   * Whether a voter that runs another build keeps replies waiting. Otherwise one kill would leave results that only
   * the old build can certify. Replicas of earlier rules derive this state too, so one of them keeps all to its rule.
   */
  get #holdsForMix(): boolean {
    const active = this.#stated?.build
    if (active === undefined || this.runningBuilds.every((build) => isSameBuild(build, active))) return false
    const builds = [active, ...Array.from(this.#announcements.values(), ({ build }) => build)]
    return builds.every(holdsWhileMixed)
  }

  /**
   * Returns the build that should replace the active build, or undefined if there is none. A new build
   * qualifies if a quorum of voters runs it and it can read the active build's state. The qualifying builds
   * then compete with the active build, and the build that the most voters run wins. In a tie, the most
   * recently announced build wins.
   */
  #successor(): Build | undefined {
    const stated = this.#stated?.build
    invariant(
      stated !== undefined,
      "the log must record which code version the group currently executes before the group can switch to another version",
    )
    let found: { readonly build: Build; readonly count: number; readonly at: number } | undefined
    for (const build of this.runningBuilds) {
      const candidate = {
        build,
        count: this.#countVotersOn(build),
        at: this.#lastAnnouncedAt(build),
      }
      const isAhead =
        found === undefined ||
        candidate.count > found.count ||
        (candidate.count === found.count && candidate.at > found.at)
      const isAble = candidate.count >= this.#votes && canSucceed(build, stated)
      if (isAhead && (isAble || isSameBuild(build, stated))) found = candidate
    }
    return isSameBuild(found?.build, stated) ? undefined : found?.build
  }

  /** Counts the voters that run this build and are not leaving. */
  #countVotersOn(build: Build | undefined, except?: ReplicaId): number {
    return this.#votersOn(build).filter((voter) => voter !== except).length
  }

  #votersOn(build: Build | undefined): ReadonlyArray<ReplicaId> {
    return this.#roster.voters.filter((voter) => {
      const announcement = this.#announcements.get(voter)
      return announcement?.isLeaving === false && isSameBuild(announcement.build, build)
    })
  }

  #lastAnnouncedAt(build: Build): number {
    const heard = this.#roster.voters.flatMap((voter) => {
      const announcement = this.#announcements.get(voter)
      return announcement && isSameBuild(announcement.build, build) ? announcement.at : []
    })
    return Math.max(0, ...heard)
  }

  get #certifiedSeq(): number {
    return this.#certificates.durable?.seq ?? 0
  }

  #newCertificates(): CheckpointAttestationTally {
    const quorum = { votes: this.#votes, holders: this.#votes, countsSurge: true, isReplicated: true }
    return new CheckpointAttestationTally(quorum, this.#roster.voters)
  }

  /** Serializes the whole state for a checkpoint header. Undefined until a build is active. */
  encode(): Uint8Array | undefined {
    if (this.#stated === undefined) return undefined
    const { build, since, at } = this.#stated
    // Replicas attest these bytes, so use roster order, not order of arrival.
    const announcements = [...this.#roster.voters, ...this.#roster.standbys].flatMap((replica) => {
      const announcement = this.#announcements.get(replica)
      return announcement === undefined ? [] : [{ replica, ...announcement }]
    })
    const builds = new Map(
      [build, ...announcements.map((announcement) => announcement.build)].map((each) => [
        buildIdentityOf(each),
        each,
      ]),
    )
    const identities = [...builds.keys()]
    writer.reset()
    writer.varint(builds.size)
    for (const each of builds.values()) writeBuild(writer, each)
    for (const number of [since, at, this.#mark, this.#lastCall, this.#answered, this.#changedAt])
      writer.varint(number)
    writer.uint64(this.#changedNs)
    writer.byte(this.#isImmediate ? 1 : 0)
    writer.byte(this.#hasEnded ? 1 : 0)
    writer.varint(announcements.length)
    for (const announcement of announcements) {
      writer.string(announcement.replica)
      writer.varint(identities.indexOf(buildIdentityOf(announcement.build)))
      writer.byte(announcement.isLeaving ? 1 : 0)
      writer.byte(announcement.isConfirmed ? 1 : 0)
      writer.varint(announcement.at)
    }
    this.#certificates.write(writer)
    return writer.take()
  }

  /** Restores the state from a checkpoint header. Throws Malformed. */
  restore(bytes: Uint8Array, roster: Roster): void {
    const reader = new ByteReader(bytes)
    const builds = Array.from({ length: reader.count() }, () => readBuild(reader))
    const buildAt = (index: number): Build => {
      const build = builds[index]
      if (build === undefined)
        throw new Malformed(
          "the checkpoint header is corrupt: a build index points outside the header's list of builds (code versions)",
        )
      return build
    }
    this.#roster = roster
    this.#stated = {
      build: buildAt(0),
      since: reader.varint(),
      at: reader.varint(),
      isUpgrade: false,
      before: undefined,
    }
    this.#mark = reader.varint()
    this.#lastCall = reader.varint()
    this.#answered = reader.varint()
    this.#changedAt = reader.varint()
    this.#changedNs = reader.uint64()
    this.#isImmediate = reader.flag()
    this.#hasEnded = reader.flag()
    this.#announcements.clear()
    for (let left = reader.count(); left > 0; left--) {
      const replica = reader.name(ReplicaId)
      const build = buildAt(reader.varint())
      const [isLeaving, isConfirmed] = [reader.flag(), reader.flag()]
      this.#announcements.set(replica, { build, isLeaving, isConfirmed, at: reader.varint() })
    }
    this.#certificates = this.#newCertificates()
    this.#certificates.read(reader)
    reader.end()
  }
}

const writer = new ByteWriter(1024)
