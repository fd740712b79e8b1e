import {
  type Attestation,
  type Build,
  type BuiltClass,
  ByteReader,
  ByteWriter,
  type Digest,
  type Envelope,
  invariant,
  isSameVersions,
  Malformed,
  OPERATOR,
  readBuild,
  ReplicaId,
  type Roster,
  type Runs,
  type Schema,
  writeBuild,
} from "@lockstep/core"
import { Stability, type StableCheckpoint } from "./stability.ts"

/** After so long without news of a build, f+1 replicas that run the stated one answer at once again, whatever the others do; nanoseconds of the log's time. */
const SETTLED_NS = 600_000_000_000n

/** Which build executes, and from where on. */
export interface Statement {
  readonly build: Build
  /** It begins with the checkpoint at this entry, and executes everything after it; 0 for the first one. */
  readonly since: number
  /** The entry that came to it. */
  readonly at: number
  /** It has other versions of classes than the one before. */
  readonly isUpgrade: boolean
  readonly before: Build | undefined
}

/** What a replica said last. */
interface Word {
  readonly build: Build
  readonly isLeaving: boolean
  readonly knowsAll: boolean
  readonly at: number
}

/**
 * Which build executes the log, as the log itself says. All replicas fold the same entries, whatever they run, and so agree at each position.
 *
 * While all voters run one build, they answer at once. While they do not, an answer waits until f+1 of them hold a checkpoint at or
 * after its entry. So all that callers know of is certified, and another build can begin at the last certificate: what the one before
 * made of the entries behind that is void, and was never told.
 *
 * Nothing is stated before every voter has said what it runs, and that it heard the others: until then there may be replicas that do not know of this.
 */
export class StatedBuild {
  readonly #votes: number
  #roster: Roster
  #stated: Statement | undefined
  readonly #words = new Map<ReplicaId, Word>()
  #certificates: Stability
  /** Where replicas that run the stated build were to take a checkpoint, and too few have yet; 0: nowhere. */
  #mark = 0
  /** The last entry that somebody waits for an answer to. */
  #lastCall = 0
  /** Callers may have been answered up to here without a certificate. */
  #answered = 0
  #isImmediate = false
  /** The last news of who runs what. */
  #newsAt = 0
  #newsNs = 0n
  /** An operator has stated other versions: the stated build executes nothing more. */
  #hasEnded = false

  /** `votes` equal attestations certify a checkpoint. */
  constructor(votes: number, roster: Roster) {
    this.#votes = votes
    this.#roster = roster
    this.#certificates = this.#newCertificates()
  }

  /** Undefined: nothing is stated, and each replica executes with what it has. */
  get statement(): Statement | undefined {
    return this.#stated
  }

  /** The last checkpoint that f+1 replicas hold, of the stated build or the one before. */
  get certified(): StableCheckpoint | undefined {
    return this.#certificates.durable
  }

  /** Whether a checkpoint is to be taken at this entry. */
  isMarked(seq: number): boolean {
    return this.#mark === seq && seq > 0
  }

  /** Whether what the stated build makes of this entry may be told to callers. */
  mayAnswer(seq: number): boolean {
    return (
      this.#stated === undefined || this.#isImmediate || seq <= this.#answered || seq <= this.#certifiedSeq
    )
  }

  /** What callers may know of, and too few replicas can vouch for. */
  get unvouched(): { readonly from: number; readonly to: number } | undefined {
    const from = this.#certifiedSeq + 1
    return this.#stated === undefined || this.#isImmediate || this.#answered < from
      ? undefined
      : { from, to: this.#answered }
  }

  /** Up to where callers may have answers that nobody can vouch for any more: no voter runs the stated build, and another one waits. */
  get forsaken(): number | undefined {
    const { unvouched } = this
    const isGone = this.#runners(this.#stated?.build.digest) === 0
    return unvouched !== undefined && isGone && this.#successor() !== undefined ? unvouched.to : undefined
  }

  /** What this replica has said, as far as the log shows it. */
  wordOf(replica: ReplicaId): Pick<Word, "build" | "isLeaving" | "knowsAll"> | undefined {
    return this.#words.get(replica)
  }

  /** Whether every voter has said what it runs. */
  get knowsAll(): boolean {
    return this.#roster.voters.every((voter) => this.#words.has(voter))
  }

  /** Whether this replica may end: others can vouch for all that was answered, and have read that it goes. */
  mayLeave(replica: ReplicaId): boolean {
    if (this.#stated === undefined) return true
    if (this.#words.get(replica)?.isLeaving !== true || this.unvouched !== undefined) return false
    const staying = this.#roster.voters.filter((voter) => this.#words.get(voter)?.isLeaving === false)
    // where one attestation certifies, it may have been this replica's own
    return (
      this.#votes > 1 ||
      staying.length === 0 ||
      staying.some((voter) => this.#certificates.said(this.#certifiedSeq, voter)?.durable === true)
    )
  }

  /** An entry of the log. Yields what it states, where that is news. */
  read(seq: number, timeNs: bigint, envelope: Envelope | undefined, source: string): Statement | undefined {
    if (envelope?._tag === "Runs") this.#hear(envelope, seq, timeNs)
    if (this.#stated === undefined) return envelope?._tag === "Runs" ? this.#begin(seq, timeNs) : undefined
    if (envelope?._tag === "Batch" || envelope?._tag === "Opening") {
      if (!this.#hasEnded) this.#lastCall = seq
    } else if (envelope?._tag === "Attestation") this.#attest(envelope)
    else if (envelope?._tag === "Waiver" && source === OPERATOR && envelope.answered === this.#answered)
      this.#answered = Math.min(this.#answered, this.#certifiedSeq)
    return this.#isImmediate ? undefined : this.#settle(seq, timeNs)
  }

  /** Others vote from here on. */
  reconfigured(roster: Roster, seq: number, timeNs: bigint): void {
    this.#roster = roster
    this.#certificates.adopt(roster.voters)
    const names = new Set([...roster.voters, ...roster.standbys])
    for (const replica of this.#words.keys()) if (!names.has(replica)) this.#words.delete(replica)
    if (this.#stated !== undefined) this.#wait(seq, timeNs)
  }

  /** An operator states versions. Where the stated build has others, it ends at this entry, and takes its last checkpoint there. */
  upgraded({ versions }: Schema): void {
    const { classes = new Map<string, BuiltClass>() } = this.#stated?.build ?? {}
    const own = new Map([...classes].map(([type, { version }]) => [type, version]))
    if (this.#stated !== undefined && !isSameVersions(own, versions)) this.#hasEnded = true
  }

  /** Whether an attestation is of the stated build. */
  counts({ replica, seq }: Attestation): boolean {
    if (this.#stated === undefined) return true
    return this.#words.get(replica)?.build.digest === this.#stated.build.digest && seq >= this.#stated.at
  }

  #hear(word: Runs, seq: number, timeNs: bigint): void {
    const { replica, build, isLeaving, knowsAll, seen } = word
    const { voters, standbys } = this.#roster
    const before = this.#words.get(replica)
    const isNamed = voters.includes(replica) || standbys.includes(replica)
    // of two lives of a replica, the later one has read what the earlier one said
    if (!isNamed || seen < (before?.at ?? 0)) return
    this.#words.set(replica, { build, isLeaving, knowsAll, at: seq })
    const isNews = before?.build.digest !== build.digest || before.isLeaving !== isLeaving
    if (isNews && this.#stated !== undefined) this.#wait(seq, timeNs)
  }

  /** From here on answers wait for certificates. */
  #wait(seq: number, timeNs: bigint): void {
    if (this.#isImmediate) {
      this.#answered = this.#lastCall
      this.#isImmediate = false
    }
    this.#newsAt = seq
    this.#newsNs = timeNs
  }

  /** The first statement: all voters run one build, and each of them knows it of all others. */
  #begin(seq: number, timeNs: bigint): Statement | undefined {
    const { voters } = this.#roster
    const words = voters.map((voter) => this.#words.get(voter))
    const build = words[0]?.build
    const isUnanimous = words.every(
      (word) => word?.build.digest === build?.digest && word?.knowsAll === true && !word.isLeaving,
    )
    if (build === undefined || !isUnanimous) return undefined
    // what others have said, not everybody has read
    for (const replica of this.#words.keys()) if (!voters.includes(replica)) this.#words.delete(replica)
    this.#certificates = this.#newCertificates()
    this.#lastCall = this.#answered = this.#newsAt = this.#mark = seq
    this.#newsNs = timeNs
    return (this.#stated = { build, since: 0, at: seq, isUpgrade: false, before: undefined })
  }

  /** What another build has made of the log says nothing of the stated one. */
  #attest(attestation: Attestation): void {
    if (this.counts(attestation) && attestation.epoch === this.#roster.epoch)
      this.#certificates.hear(attestation)
  }

  /** Answers wait: whether they still have to, and what for. */
  #settle(seq: number, timeNs: bigint): Statement | undefined {
    const certified = this.#certifiedSeq
    if (certified >= this.#mark) this.#mark = 0
    const successor = certified >= this.#answered ? this.#successor() : undefined
    if (successor !== undefined) {
      const before = this.#stated?.build
      const isUpgrade = before !== undefined && !mayFollow(before.classes, successor.classes)
      this.#certificates.adopt(this.#roster.voters)
      this.#mark = this.#newsAt = seq
      this.#newsNs = timeNs
      this.#hasEnded = false
      return (this.#stated = { build: successor, since: certified, at: seq, isUpgrade, before })
    }
    const running = this.#runners(this.#stated?.build.digest)
    const isSettled = timeNs - this.#newsNs > SETTLED_NS && running >= this.#votes
    if (certified >= this.#newsAt && (running === this.#roster.voters.length || isSettled)) {
      this.#isImmediate = true
      this.#mark = 0
    } else if (this.#mark === 0 && Math.max(this.#lastCall, this.#newsAt) > certified) this.#mark = seq
    return undefined
  }

  /** The build that takes over: enough voters run it, and more than run the stated one; of as many, the one that was heard of last. */
  #successor(): Build | undefined {
    const stated = this.#stated?.build
    invariant(stated !== undefined, "a build succeeds another one")
    let found: { readonly build: Build; readonly count: number; readonly at: number } | undefined
    for (const build of new Map(
      this.#roster.voters.flatMap((voter) => {
        const word = this.#words.get(voter)
        return word === undefined || word.isLeaving ? [] : [[word.build.digest, word.build]]
      }),
    ).values()) {
      const candidate = { build, count: this.#runners(build.digest), at: this.#heardAt(build.digest) }
      const isAhead =
        found === undefined ||
        candidate.count > found.count ||
        (candidate.count === found.count && candidate.at > found.at)
      const isAble = candidate.count >= this.#votes && mayFollow(build.classes, stated.classes)
      if (isAhead && (isAble || build.digest === stated.digest)) found = candidate
    }
    return found?.build.digest === stated.digest ? undefined : found?.build
  }

  /** Voters that run this build, and stay. */
  #runners(digest: Digest | undefined): number {
    return this.#roster.voters.filter((voter) => {
      const word = this.#words.get(voter)
      return word?.build.digest === digest && !word?.isLeaving
    }).length
  }

  #heardAt(digest: Digest): number {
    const heard = this.#roster.voters.flatMap((voter) => {
      const word = this.#words.get(voter)
      return word?.build.digest === digest ? word.at : []
    })
    return Math.max(0, ...heard)
  }

  get #certifiedSeq(): number {
    return this.#certificates.durable?.seq ?? 0
  }

  #newCertificates(): Stability {
    return new Stability({ votes: this.#votes, holders: this.#votes }, this.#roster.voters)
  }

  /** All of it, for the header of a checkpoint; undefined where nothing is stated. */
  encode(): Uint8Array | undefined {
    if (this.#stated === undefined) return undefined
    const { build, since, at } = this.#stated
    // replicas attest it: their order is that of the roster, whatever each of them heard first
    const words = [...this.#roster.voters, ...this.#roster.standbys].flatMap((replica) => {
      const word = this.#words.get(replica)
      return word === undefined ? [] : [{ replica, ...word }]
    })
    const builds = new Map([build, ...words.map((word) => word.build)].map((each) => [each.digest, each]))
    const digests = [...builds.keys()]
    writer.reset()
    writer.varint(builds.size)
    for (const each of builds.values()) writeBuild(writer, each)
    for (const number of [since, at, this.#mark, this.#lastCall, this.#answered, this.#newsAt])
      writer.varint(number)
    writer.uint64(this.#newsNs)
    writer.byte(this.#isImmediate ? 1 : 0)
    writer.byte(this.#hasEnded ? 1 : 0)
    writer.varint(words.length)
    for (const word of words) {
      writer.string(word.replica)
      writer.varint(digests.indexOf(word.build.digest))
      writer.byte(word.isLeaving ? 1 : 0)
      writer.byte(word.knowsAll ? 1 : 0)
      writer.varint(word.at)
    }
    this.#certificates.write(writer)
    return writer.take()
  }

  /** Begins where a checkpoint was taken. Throws Malformed. */
  restore(bytes: Uint8Array, roster: Roster): void {
    const reader = new ByteReader(bytes)
    const builds = Array.from({ length: reader.count() }, () => readBuild(reader))
    const buildAt = (index: number): Build => {
      const build = builds[index]
      if (build === undefined) throw new Malformed("a checkpoint names a build that it does not describe")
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
    this.#newsAt = reader.varint()
    this.#newsNs = reader.uint64()
    this.#isImmediate = reader.flag()
    this.#hasEnded = reader.flag()
    this.#words.clear()
    for (let left = reader.count(); left > 0; left--) {
      const replica = reader.name(ReplicaId)
      const build = buildAt(reader.varint())
      const [isLeaving, knowsAll] = [reader.flag(), reader.flag()]
      this.#words.set(replica, { build, isLeaving, knowsAll, at: reader.varint() })
    }
    this.#certificates = this.#newCertificates()
    this.#certificates.read(reader)
    reader.end()
  }
}

/** Whether a build with these classes can go on with what one with those has left: none is gone, and none has an earlier version. */
export function mayFollow(
  next: ReadonlyMap<string, BuiltClass>,
  before: ReadonlyMap<string, BuiltClass>,
): boolean {
  return [...before].every(([type, { version }]) => version <= (next.get(type)?.version ?? 0))
}

const writer = new ByteWriter(1024)
