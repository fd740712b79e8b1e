import { AsyncLocalStorage } from "node:async_hooks"
import { type ActorCall, type CallGate, type UserCode } from "@lockstep/actor"
import type {
  Execution,
  ExecutionWatch,
  ForgetStuckOutput,
  ReplicaStatus,
  RunningExecution,
  WatchdogOptions,
} from "@lockstep/replication"
import type { HostEvent } from "../reports/host-event.ts"
import { type StuckFacts, type StuckFile, type StoredRecord } from "../storage/stuck-file.ts"
import { CPU_MS_MAX, type Overrun, type Watched, watchdog, type WatchdogSettings } from "./watchdog.ts"
import { CONSTRUCTOR, type LocalQuarantine } from "./local-quarantine.ts"
import { type Trail, type TrailFile } from "../storage/trail-file.ts"

/** Throws RangeError for an invalid limit. */
export function checkWatchdogSettings({ cpuMsMax = CPU_MS_MAX }: WatchdogSettings = {}): void {
  if (!Number.isSafeInteger(cpuMsMax) || cpuMsMax < 0)
    throw new RangeError(
      `\`watchdog.cpuMsMax\` must be a whole number of milliseconds, or 0 for no limit, not ${String(cpuMsMax)}.`,
    )
}

interface PartitionWatchSetup {
  readonly partition: number
  readonly settings: WatchdogSettings
  readonly logId: string
  readonly quarantine: LocalQuarantine
  /** Whether every replica executes every call. */
  readonly isVoted: boolean
  readonly types: Pick<ReadonlySet<string>, "has">
  /** `file` and `trail` are undefined without a `dataDir`. */
  readonly file: StuckFile | undefined
  readonly trail: TrailFile | undefined
  readonly status: () => ReplicaStatus | undefined
  readonly onEvent: (event: HostEvent) => void
}

/** The replayed entry that has begun the running code. It matters for an `async` function that a command has not awaited. */
const origins = new AsyncLocalStorage<{ readonly watch: PartitionWatch; readonly trail: Trail } | undefined>()

/**
 * Connects one partition to the watchdog. A state machine's protocol uses it as its `ExecutionWatch`, and decides
 * through the log. Code that no other replica runs passes it as a `CallGate`, and meets the local quarantine.
 *
 * A call may end the process before the watchdog can act, or leave work behind that outlives its entry. Naming each
 * execution for those cases would be slow, so the first replay names only the entry, and the second the execution.
 */
export class PartitionWatch implements Watched, ExecutionWatch, CallGate {
  readonly endsProcess: boolean
  readonly #setup: PartitionWatchSetup
  readonly quarantine: LocalQuarantine
  /** The entry that has ended the previous incarnation. */
  readonly #suspectSeq: number | undefined
  #execution: RunningExecution | undefined
  /** The call that the executor has begun last. */
  readonly #call = { type: "", key: "", member: "" }
  /** Whether the current step has passed `admit`. In a state machine, only effects and queries outside the log do. */
  #isAdmitted = false
  /** The entry of a record that was made during the current step, if the process has gone on. */
  #recordedSeq: number | undefined
  /** Only the replay writes a trail. That is enough, because a call that has ended the process is replayed. */
  #isReplaying = true

  constructor(setup: PartitionWatchSetup) {
    const { settings } = setup
    this.#setup = setup
    this.quarantine = setup.quarantine
    this.endsProcess = settings.endsProcess === true
    this.#suspectSeq = setup.trail?.found?.seq
    if (settings.cpuMsMax === 0) return
    this.#recordCrash()
    watchdog.add(this)
  }

  /** Records the execution in which the previous incarnation has died, unless the watchdog has ended that process. */
  #recordCrash(): void {
    const { file, trail } = this.#setup
    const record = trail?.found?.record
    if (file === undefined || record === undefined) return
    const { records } = file.facts
    if (!records.some(({ seq }) => seq === record.seq)) file.change({ records: [record, ...records] })
    trail?.write({ seq: record.seq })
  }

  get cpuMsMax(): number {
    return this.quarantine.conditions.cpuMsMax * 2 ** this.round
  }

  get round(): number {
    return (this.#execution ?? this.#origin?.record)?.round ?? 0
  }

  get hasLeftWork(): boolean {
    return this.#origin !== undefined
  }

  get #origin(): Trail | undefined {
    const origin = origins.getStore()
    return origin?.watch === this ? origin.trail : undefined
  }

  hosts(type: string): boolean {
    return this.#setup.types.has(type)
  }

  /** Returns the options of a new instance of a state machine's protocol. It inherits the proof, and uses up that on disk. */
  protocolOptions(): WatchdogOptions {
    const { file, status } = this.#setup
    const { provenFrom, writers } = this.#takeProof() ?? status() ?? {}
    const records =
      file &&
      Array.from(file.facts.records, (record) => ({
        ...record,
        isOutdated: this.quarantine.isOutdated(record),
      }))
    const { skipped, abstention } = file?.facts ?? {}
    const hasAbstained = abstention !== undefined
    return { watch: this, reads: this, records, skipped, hasAbstained, provenFrom, writers }
  }

  saveProof(): void {
    const { file, status } = this.#setup
    const { provenFrom: from, writers } = this.#execution ?? status() ?? {}
    const provenFrom = from && Math.max(from, this.#execution?.seq ?? 0)
    if (provenFrom !== file?.facts.provenFrom) file?.change({ provenFrom, writers })
  }

  /** Stores the proof of a replica that stops. A full disk only makes a later skip the operator's decision. */
  leaveProof(): void {
    try {
      this.saveProof()
    } catch {
      // the next incarnation obtains a proof from the log
    }
  }

  #takeProof(): StuckFacts | undefined {
    const { file } = this.#setup
    const facts = file?.facts
    if (facts?.provenFrom === undefined) return undefined
    file?.change({ provenFrom: undefined, writers: undefined })
    return facts
  }

  begin(running: RunningExecution): void {
    if (this.#setup.settings.cpuMsMax === 0) return
    if (this.#isReplaying && (this.#execution === undefined || running.seq === this.#suspectSeq))
      this.#leaveTrail(running)
    this.#execution = running
    watchdog.beginExecution(this)
  }

  #leaveTrail(running: RunningExecution): void {
    const { seq } = running
    const trail = seq === this.#suspectSeq ? { seq, record: this.#unprovenRecordOf(running) } : { seq }
    origins.enterWith({ watch: this, trail })
    this.#setup.trail?.write(trail)
  }

  /** Returns a record without a proof, because the replica may finish the entry after it has stored the record. */
  #unprovenRecordOf({ seq, index, type, key, member, round }: RunningExecution): StoredRecord {
    const call = { seq, index, type, key, member, round }
    return { ...call, provenFrom: undefined, cause: "crash", stack: "", ...this.quarantine.conditions }
  }

  end(): void {
    if (this.#isReplaying && this.#execution !== undefined) origins.enterWith(undefined)
    this.#execution = undefined
    watchdog.endExecutions()
  }

  caughtUp(): void {
    this.#isReplaying = false
    this.#setup.trail?.remove()
  }

  /** Call it before the outputs of a step are carried out. The step has finished any entry that it was stuck in. */
  stepEnded(): void {
    if (this.#execution !== undefined) this.end() // the entry has failed on a damaged row
    if (this.#recordedSeq !== undefined)
      this.#setup.file?.change({ records: this.#recordsBesides(this.#recordedSeq) })
    this.#recordedSeq = undefined
    this.#isAdmitted = false
    this.#takeProof()
    this.#setup.trail?.clear()
  }

  forget({ seq: upToSeq, skipped }: ForgetStuckOutput): void {
    const { file } = this.#setup
    file?.change({ records: file.facts.records.filter(({ seq }) => seq > upToSeq), skipped })
  }

  abstain(abstention: Execution | undefined): void {
    this.#setup.file?.change({ abstention })
  }

  /** An earlier record still holds, because nothing has left the step that would have deleted it. */
  #recordsBesides(seq: number): StuckFacts["records"] {
    return this.#setup.file?.facts.records.filter((record) => record.seq !== seq) ?? []
  }

  admit(type: string, key: string, member: string): string | undefined {
    const call = this.#call
    call.type = type
    call.key = key
    call.member = member
    this.#isAdmitted = true
    watchdog.beginCall(this)
    return this.quarantine.refusalOf(call)
  }

  lifted(seq: number): void {
    this.quarantine.liftAt(this.#setup.logId, seq)
  }

  record(overrun: Overrun, role: "culprit" | "bystander"): void {
    const [{ cause, stack, code }, { file, trail }] = [overrun, this.#setup]
    if (file === undefined) return
    const [execution, origin] = [this.#execution, this.#origin]
    const known = execution
      ? {
          ...this.#unprovenRecordOf(execution),
          provenFrom: execution.provenFrom,
          writers: execution.writers,
        }
      : origin?.record
    if (known !== undefined) {
      this.#recordedSeq = known.seq
      return file.change({ records: [{ ...known, cause, stack }, ...this.#recordsBesides(known.seq)] })
    }
    if (origin !== undefined) return trail?.write(origin)
    if (!this.endsProcess || !this.#runsAlone(code, role)) return
    const call = this.#callOf(code, role)
    // A refused read only moves to the log, so its first strike can cover the class.
    const strikes = this.#setup.isVoted && code?.kind === "query" ? 2 : 1
    if (call !== undefined || role === "culprit") this.quarantine.strike(overrun, call, strikes)
  }

  /** Work that has outlived its call may belong to any replica in the process, so each of them refuses the method. */
  #runsAlone(code: UserCode | undefined, role: "culprit" | "bystander"): boolean {
    if (!this.#setup.isVoted || code?.kind === "effect") return true
    // Outside an entry, a query's work may stem from a read. The log then decides on its further calls.
    return role === "culprit" && (this.#isAdmitted || code === undefined || code.kind === "query")
  }

  /** Schemas, constructors and migrations do not know their call, but run directly after `admit`. */
  #callOf(code: UserCode | undefined, role: "culprit" | "bystander"): ActorCall | undefined {
    if (code === undefined || !this.hosts(code.type)) return undefined
    const { type, key, member } = code
    if (key !== undefined && member !== undefined) return { type, key, member }
    if (role !== "culprit" || this.#call.type !== type) return undefined
    return code.kind === "constructor" ? { ...this.#call, member: CONSTRUCTOR } : this.#call
  }

  report({ cause, stack, code }: Overrun): void {
    const { partition, onEvent } = this.#setup
    const execution = this.#execution ?? this.#origin?.record
    const { type, key, member = code?.kind } = execution ?? this.#callOf(code, "culprit") ?? code ?? {}
    const { seq, index } = execution ?? {}
    const kind = code === undefined ? "a call" : `${/^[aeiou]/.test(code.kind) ? "an" : "a"} ${code.kind}`
    const call = type === undefined ? kind : `${kind} of ${type}.${member}`
    const what =
      this.#execution === undefined && this.hasLeftWork ? `work that ${call} has left behind` : call
    const limit =
      cause === "time" ? `has taken more than ${this.cpuMsMax} ms of CPU time` : "is filling the memory"
    const reaction = this.endsProcess
      ? "The watchdog ends the process"
      : "The process is blocked until that code ends. If it never does, restart the process"
    const error = `${what} ${limit}. ${reaction}.\n${stack}`.trimEnd()
    onEvent({
      event: "stuck",
      partition,
      target: type === undefined ? "a call" : `${type}/${member}`,
      ...(key !== undefined && { key }),
      ...(seq !== undefined && index !== undefined && { seq, index }),
      cause,
      error,
    })
  }

  close(): void {
    watchdog.remove(this)
    this.#setup.trail?.remove()
  }
}
