import { WrongBuild } from "@lockstep/actor"
import {
  type Answer,
  type Attestation,
  type Build,
  type ClientId,
  type Digest,
  differences,
  encodeRuns,
  encodeWaiver,
  type Envelope,
  type ReplicaId,
  type Roster,
  type Schema,
  SEMANTICS,
  semanticsOf,
} from "@lockstep/core"
import type { ReplicaOptions } from "../../protocol/mode.ts"
import type { BuildStatus } from "../../protocol/status.ts"
import type { CheckpointHeader } from "./checkpoint.ts"
import type { StableCheckpoint } from "./stability.ts"
import { mayFollow, StatedBuild, type Statement } from "./stated-build.ts"

/** What a replica says of its build is said again after so many ticks, where the log does not show it. */
const SAY_AGAIN_TICKS = 2

/** An answer that callers are not told yet. */
interface Held {
  readonly client: ClientId
  readonly answer: Answer
}

/** Whether it is this replica's turn: it executes and answers while the log states its build, and follows the log without that while another one has the turn. */
export class Turn {
  readonly #replica: ReplicaId
  readonly #built: Build | undefined
  readonly #acceptsEngines: boolean
  readonly #mayWaive: boolean
  readonly #firstSemantics: number
  readonly #stated: StatedBuild
  /** It takes part in what the log states: others could begin with what it keeps. */
  readonly #speaks: boolean
  /** Up to this entry it executes what another build had executed, and says nothing. */
  #takesOverAt: number | undefined
  #follows = false
  #isLeaving = false
  #held: Array<Held> = []
  #said = ""
  #ticks = 0

  constructor(
    options: ReplicaOptions,
    how: { readonly votes: number; readonly roster: Roster; readonly keepsCopies: boolean },
  ) {
    const { replica, build, acceptsEngines, mayWaive, takesOverAt, shelf, checkpointEveryBatches } = options
    this.#firstSemantics = options.semantics ?? SEMANTICS
    this.#replica = replica
    this.#built = build
    this.#acceptsEngines = acceptsEngines === true
    this.#mayWaive = mayWaive === true
    this.#takesOverAt = takesOverAt
    this.#stated = new StatedBuild(how.votes, how.roster)
    this.#speaks = shelf !== undefined && checkpointEveryBatches !== undefined && how.keepsCopies
  }

  /** As what it takes part: where an operator accepts another engine, the stated build is as good as its own. */
  get #own(): Build | undefined {
    const stated = this.#stated.statement?.build
    return this.#acceptsEngines && stated?.code === this.#built?.code ? stated : this.#built
  }

  /** It reads the log, and executes nothing. */
  get follows(): boolean {
    return this.#follows
  }

  /**
   * Whether others may be started again with another build, too: the log shows that this one has it, and what was answered before is vouched for.
   * A supervisor waits for that.
   */
  get isReady(): boolean {
    if (!this.#follows) return true
    const isHeard = this.#stated.wordOf(this.#replica)?.build.digest === this.#own?.digest
    return isHeard && this.#stated.unvouched === undefined
  }

  /** What it executes another build has executed before, and it says nothing of it yet. */
  get takesOver(): boolean {
    return this.#takesOverAt !== undefined
  }

  /** The execution rules for the entry that was read last. They follow from the log, so a replay uses the same. */
  get semantics(): number {
    const { statement } = this.#stated
    return statement === undefined ? this.#firstSemantics : semanticsOf(statement.build)
  }

  get isStated(): boolean {
    return this.#stated.statement !== undefined
  }

  /** For the header of a checkpoint. */
  get encoded(): Uint8Array | undefined {
    return this.#stated.encode()
  }

  /** Begins where a checkpoint was taken. Throws WrongBuild where this build could never go on from there. */
  restore({ builds, roster, seq }: CheckpointHeader): void {
    if (builds === undefined) return
    this.#stated.restore(builds, roster)
    this.#follows = this.#takesOverAt === undefined && !this.#isOwnTurn
    const { statement } = this.#stated
    if (this.#own !== undefined && statement !== undefined && !this.#isOwnTurn)
      refuse(this.#own, statement.build, seq)
  }

  /** An entry of the log, before it is executed. Yields another build whose turn it is from here on. */
  read(
    entry: { readonly seq: number; readonly timeNs: bigint; readonly source: string },
    envelope: Envelope | undefined,
  ): Statement | undefined {
    const news = this.#stated.read(entry.seq, entry.timeNs, envelope, entry.source)
    if (this.#takesOverAt !== undefined) {
      if (entry.seq < this.#takesOverAt) return news
      this.#takesOverAt = undefined
      this.#follows = !this.#isOwnTurn
    } else if (news !== undefined) {
      // whoever has executed everything with the first build that is stated goes on with that
      this.#follows = this.#follows || news.since > 0 || !this.#isOwnTurn
    }
    if (this.#follows) this.#held = []
    return news
  }

  reconfigured(roster: Roster, seq: number, timeNs: bigint): void {
    this.#stated.reconfigured(roster, seq, timeNs)
  }

  /** An operator states what is executed from here on. */
  upgraded(schema: Schema): void {
    this.#stated.upgraded(schema)
  }

  /** Whether an attestation is of the build that executes: what another one has made of the log is void. */
  counts(attestation: Attestation): boolean {
    return this.#stated.counts(attestation)
  }

  /** Whether all who execute take a checkpoint at this entry. */
  isMarked(seq: number): boolean {
    return this.#takesOverAt === undefined && !this.#follows && this.#stated.isMarked(seq)
  }

  /** Whether this answer may be told; where it may not be yet, and `isDue`, it is kept until it may. */
  mayTell(client: ClientId, answer: Answer, isDue = false): boolean {
    if (!this.#follows && this.#takesOverAt === undefined && this.#stated.mayAnswer(answer.seq)) return true
    if (isDue && !this.#follows) this.#held.push({ client, answer })
    return false
  }

  /** Answers that waited, and may be told now. */
  *released(): Generator<Held> {
    while (this.#held.length > 0 && this.#takesOverAt === undefined) {
      const [next] = this.#held
      if (next === undefined || !this.#stated.mayAnswer(next.answer.seq)) return
      this.#held.shift()
      yield next
    }
  }

  /** It is this replica's turn, and it needs the state that its build begins with. */
  get due(): { readonly certified: StableCheckpoint; readonly takesOverAt: number | undefined } | undefined {
    const { certified, statement } = this.#stated
    if (!this.#follows || !this.#isOwnTurn || certified === undefined || statement === undefined)
      return undefined
    // a later one is of this build already
    return { certified, takesOverAt: certified.seq < statement.at ? statement.at : undefined }
  }

  /** The process is to end. */
  leave(): void {
    this.#isLeaving = true
  }

  get mayLeave(): boolean | undefined {
    return this.#own === undefined || !this.#speaks ? undefined : this.#stated.mayLeave(this.#replica)
  }

  tick(): void {
    this.#ticks++
  }

  /** What to say in the log of this replica's build, which has read it up to here; nothing where the log shows it. */
  word(seen: number): Uint8Array | undefined {
    if (this.#own === undefined || !this.#speaks) return undefined
    const { knowsAll } = this.#stated
    const heard = this.#stated.wordOf(this.#replica)
    const isKnown =
      heard?.build.digest === this.#own.digest &&
      heard.isLeaving === this.#isLeaving &&
      (heard.knowsAll || !knowsAll || this.isStated)
    const wanted = `${this.#isLeaving} ${knowsAll}`
    if (isKnown || (this.#said === wanted && this.#ticks < SAY_AGAIN_TICKS)) return undefined
    this.#said = wanted
    this.#ticks = 0
    return encodeRuns({
      replica: this.#replica,
      build: this.#own,
      isLeaving: this.#isLeaving,
      knowsAll,
      seen,
    })
  }

  /** Where nobody can be asked: what gives up that which no replica can vouch for. */
  get waiver(): Uint8Array | undefined {
    const { forsaken } = this.#stated
    if (!this.#mayWaive || forsaken === undefined || this.#ticks < SAY_AGAIN_TICKS) return undefined
    this.#ticks = 0
    return encodeWaiver(forsaken)
  }

  get status(): BuildStatus | undefined {
    const { statement } = this.#stated
    if (statement === undefined) return undefined
    return {
      stated: statement.build.digest,
      own: this.#built?.digest,
      executes: !this.#follows && this.#takesOverAt === undefined,
      since: statement.since,
      differences: this.#differences,
    }
  }

  /** Why it executes nothing, and what happens next. */
  get waits(): string | undefined {
    const { statement, unvouched } = this.#stated
    if (!this.#follows || statement === undefined || this.#isOwnTurn) return undefined
    const what = `the group executes with another build than this replica's (${inWords(this.#differences)})`
    if (unvouched === undefined)
      return `${what}: it follows the log, and takes over once enough replicas run its build`
    const { from, to } = unvouched
    const engine = statement.build.parts.get("Node")
    return `${what}. Entries ${from} to ${to} may have been answered by build ${statement.build.digest.slice(0, 8)}${engine === undefined ? "" : ` (Node ${engine})`}, and too few replicas can vouch for them yet: start one more replica with that build, and once it is ready, restart it with the new one`
  }

  get #differences(): ReadonlyArray<string> {
    const { statement } = this.#stated
    return statement === undefined || this.#built === undefined
      ? []
      : differences(statement.build, this.#built)
  }

  get #isOwnTurn(): boolean {
    const stated: Digest | undefined = this.#stated.statement?.build.digest
    return stated === undefined || this.#own === undefined || stated === this.#own.digest
  }
}

/** Throws WrongBuild for a build that can never go on from what the stated one leaves. */
function refuse(own: Build, stated: Build, seq: number): void {
  for (const [type, { version, fields }] of stated.classes) {
    const next = own.classes.get(type)
    if (next === undefined)
      throw new WrongBuild(type, "which is not hosted here", "start the build that hosts it")
    if (next.version < version)
      throw new WrongBuild(
        type,
        `and version ${version}, and this build has version ${next.version} of its class`,
        "start the build that wrote it, or a later one",
      )
    if (next.version > version) continue
    const missing = fields.filter((field) => !next.fields.includes(field))
    const added = next.fields.filter((field) => !fields.includes(field))
    if (missing.length + added.length > 0)
      throw new WrongBuild(
        type,
        `and version ${version}, of which a new actor ${fieldsInWords(missing, added)} in this build (entry ${seq})`,
        `give the class version ${version + 1}, and a migration from ${version} that makes the fields of the new one`,
      )
  }
  if (!mayFollow(own.classes, stated.classes)) throw new Error("a build that may not follow was not refused")
}

function fieldsInWords(missing: ReadonlyArray<string>, added: ReadonlyArray<string>): string {
  const said = [
    ...(added.length > 0 ? [`also has ${added.map((field) => `\`${field}\``).join(", ")}`] : []),
    ...(missing.length > 0 ? [`lacks ${missing.map((field) => `\`${field}\``).join(", ")}`] : []),
  ]
  return said.join(" and ")
}

/** The first few: a framework's update may change everything. */
function inWords(all: ReadonlyArray<string>): string {
  const [shown, more] = [all.slice(0, 3), all.length - 3]
  return more > 0 ? `${shown.join(", ")} and ${more} more` : shown.join(", ") || "its digest differs"
}
