import { type Entry, invariant, Malformed, type ReplicaId } from "@lockstep/core"
import {
  NEWEST_CHECKPOINT,
  Scrubber,
  type ScrubberOutput,
  type ChannelInput,
  type CheckpointChanges,
  type HaltReport,
  type LogOutput,
  type ClockReading,
  type ReplicaEvent,
  type ReplicaInput,
  type AnyReplicaOptions,
  type ReplicaOutput,
  type ReplicaProtocol,
  type TransferReply,
  type TransferRequest,
} from "@lockstep/replication"
import type { EffectRequest } from "../workloads/workload.ts"
import type { SimulatedLog } from "./log.ts"
import { SimulatedProcess } from "./process.ts"
import { SlowWriter } from "./slow-writer.ts"
import type { SimulatedReplicaOptions } from "./replica-environment.ts"

/**
 * The replica reconnects to the log after its log consumer has been silent for this long. Production uses the
 * same value.
 */
const SILENCE_MS_MAX = 1250
const ATTACH_RETRY_MS = 100
/**
 * Time after which a replica retries a request to the log. The simulator uses it as the maximum delay for
 * connecting a replica to the log.
 */
const LOG_REQUEST_TIMEOUT_MS = 2000

/** This rate is far above that of production, so that a pass ends within a world. */
const SCRUB_BYTES_PER_SECOND = 16 * 1024 * 1024

/** The options of a protocol instance that starts from a fetched checkpoint. */
type Installed = Pick<AnyReplicaOptions, "takesOverAt" | "replayBytesMin">

/**
 * A simulated replica process. Runs the production replica protocol, has its own clock, and can crash, pause
 * or run slowly. Mode-specific behaviour comes from its hooks.
 */
export class SimulatedReplica {
  readonly replica: ReplicaId
  readonly halts: Array<HaltReport> = []
  /** The error that stopped this replica, usually a violated invariant. */
  failure: Error | undefined
  /** Number of times the replica discarded its state and rejoined because it disagreed with its peers. */
  repairs = 0
  /**
   * The number of entries that the log had when this replica last replaced its whole state. A replica
   * replaces its state when it discards the state to rejoin the group, or when it installs a peer's
   * checkpoint.
   */
  repairedAtSeq = 0
  /** Time at which the replica last applied entries or halted. */
  activeAtMs = 0
  /** The number of times that the scrubber has reported damage, and that it has repaired all of it. */
  readonly scrubs = { Damaged: 0, Repaired: 0 }
  /** Number of checkpoints fetched from peers. */
  transfers = 0
  /**
   * True if an operator has taken the replica out of service. The simulator then does not restart the replica
   * when a fault ends.
   */
  isRetired: boolean
  readonly #options: SimulatedReplicaOptions
  readonly #process: SimulatedProcess
  readonly #scrubber: Scrubber
  #protocol: ReplicaProtocol | undefined
  /** Set in worlds with slow writers. Each protocol instance has its own. */
  #writer: SlowWriter | undefined
  #clockRate = 1
  #attempt = 0
  #consumer: ReturnType<SimulatedLog["read"]> | undefined
  #lastContactAtMs = 0
  /** The number of `Wake` outputs. Only the latest one is answered. */
  #wakes = 0

  constructor(options: SimulatedReplicaOptions) {
    this.#options = options
    this.replica = options.replica
    this.#process = new SimulatedProcess(options.schedule, options.replica)
    if (!options.mode.uses.includes("log"))
      options.disk.journal.onHealth = (input) => this.#receive("the journal", () => this.#step(input))
    this.isRetired = options.hooks.isRetired === true
    const { restore } = options.mode
    this.#scrubber = new Scrubber({
      replica: options.replica,
      store: options.disk,
      status: () => this.#protocol?.status,
      rootOf: restore && ((header) => restore.read(header).root),
      bytesPerSecond: () => SCRUB_BYTES_PER_SECOND,
      restMs: options.scrubRestMs ?? Infinity,
    })
    this.start()
  }

  get protocol(): ReplicaProtocol | undefined {
    return this.#protocol
  }

  /** Whether the injected delay of its checkpoints makes the replica wait. */
  get isWriterBehind(): boolean {
    return this.isUp && this.#writer?.isBehind === true
  }

  get isUp(): boolean {
    return this.#protocol !== undefined && !this.#process.isPaused && this.failure === undefined
  }

  start(): void {
    if (this.#protocol !== undefined || this.isRetired) return
    const { random, generateClockRate } = this.#options
    this.#protocol = this.#restoreProtocol()
    this.#process.start()
    this.#clockRate = generateClockRate(random)
    this.#reattach()
    this.#tick(this.#process.incarnation)
  }

  /**
   * Creates the replica's protocol instance, with its state restored from the checkpoint on disk. If that
   * checkpoint is corrupt, the instance starts with an empty state.
   */
  #restoreProtocol(installed?: Installed): ReplicaProtocol {
    const { mode, settings, disk } = this.#options
    const kept = settings.checkpointEveryBatches === undefined ? undefined : disk.load()
    const isWhole = mode.storage === "copies" // a shard alone cannot restore the state
    try {
      return this.#createProtocol(
        kept &&
          (isWhole ? { restore: kept, ...installed } : { shardOf: kept.header, shardHeaders: disk.headers }),
      )
    } catch (cause) {
      if (!(cause instanceof Malformed)) throw cause
    }
    disk.forgetCheckpoints()
    return this.#createProtocol(undefined)
  }

  /**
   * Discards all of the replica's state and reconnects to the log through another server, as a production
   * replica does when it disagrees with its peers.
   */
  #rejoin(report: HaltReport): void {
    this.halts.push(report)
    this.#options.schedule.note(`${this.replica} rejoins: ${report.reason}`)
    this.repairs++
    this.repairedAtSeq = this.#options.log.entries(this.replica).length
    const { disk } = this.#options
    disk.wipe()
    disk.probation = "open"
    this.#protocol = this.#createProtocol(undefined)
    this.#attachElsewhere()
  }

  #attachElsewhere(): void {
    this.#options.log.switchServer(this.replica)
    this.#reattach()
  }

  #createProtocol(
    from: Pick<AnyReplicaOptions, "restore" | "shardOf" | "shardHeaders" | keyof Installed> | undefined,
  ): ReplicaProtocol {
    const { mode, membership, settings, disk, replica, hooks } = this.#options
    const { state } = disk
    this.#scrubber.reset()
    const { unwrittenBytesMax: bytesMax } = settings
    if (bytesMax !== undefined)
      this.#writer = new SlowWriter(this.#options.schedule, this.#options.random, bytesMax)
    if (state === "first-start") disk.state = "intact"
    return mode.replica({
      ...membership,
      ...settings,
      replica,
      callers: "unrestricted",
      shelf: disk,
      storeDamage: () => this.#scrubber.fatalDamage,
      disk: state,
      ...(state === "lost" && disk.diskLoss && { diskLoss: disk.diskLoss }),
      ...hooks.onStart(from?.restore?.header),
      staged: mode.storage === "copies" ? disk.held : disk.stage.digests(),
      ...from,
      ...(disk.probation !== undefined && { probation: disk.probation }),
    })
  }

  /** Simulates SIGKILL: all state that is neither in the log nor on the disk is lost. */
  crash(): void {
    this.#options.disk.crash()
    this.#protocol = undefined
    this.#process.crash()
    this.#detach()
  }

  /** Ends the process between two steps, when it can store its proof. */
  stop(): void {
    const { provenFrom, writers } = this.#protocol?.status ?? {}
    this.crash()
    if (provenFrom !== undefined) this.#options.disk.proof ??= { provenFrom, writers }
  }

  /** Stops reading the log. */
  #detach(): void {
    this.#attempt++
    this.#consumer?.close()
    this.#consumer = undefined
  }

  /** Pauses the process. Inputs are queued until `resume`. */
  pause(): void {
    if (this.#protocol !== undefined) this.#process.pause()
  }

  resume(): void {
    this.#process.resume()
  }

  slowDown(ms: number): void {
    this.#process.slowDown(ms)
  }

  set isStarved(isStarved: boolean) {
    this.#process.isStarved = isStarved
  }

  handleClientMessage(bytes: Uint8Array): void {
    this.#receive("message", () => this.#step({ _tag: "Message", bytes }))
  }

  /** Delivers a message from a peer. `from` may be forged. */
  handlePeerMessage(from: string, bytes: Uint8Array): void {
    this.#receive("peer", () => this.#step({ _tag: "Peer", from, bytes }))
  }

  /** Delivers a packet from another partition, or the result of a lookup of rosters. */
  handleChannelInput(input: ChannelInput): void {
    this.#receive("channel", () => this.#step(input))
  }

  /**
   * Delivers an operator's request to the replica. The request is to hand over the primary role, to adopt a
   * new roster, or to stop gracefully.
   */
  request(
    input: ReplicaInput & {
      readonly _tag: "Checkpoint" | "HandOver" | "Leave" | "Roster" | "SharedQuarantine"
    },
  ): void {
    this.#receive("a request", () => this.#step(input))
  }

  readonly #receive = (label: string, action: () => void): void => this.#process.receive(label, action)

  #step(input: ReplicaInput): void {
    if (this.#protocol === undefined || this.failure !== undefined) return
    const { hooks } = this.#options
    try {
      const [writer, { decides }] = [this.#writer, this.#options.mode.traits]
      const applied = writer && decides === "votes" ? this.#protocol.status.applied : Infinity
      const outputs = hooks.step(this.#protocol, input, this.#now())
      // The watchdog may have ended the process within the step.
      if (applied < Infinity && (this.#protocol?.status.applied ?? 0) > applied) writer?.checkExecution()
      const end = outputs.findIndex(({ _tag }) => ENDING_OUTPUTS.has(_tag))
      const isLast = end < 0 || outputs.slice(end + 1).every(({ _tag }) => _tag === "Report")
      invariant(isLast, "only reports follow an output that ends a protocol instance")
      if (input._tag === "Attached") {
        const { applied: seq, caughtUp, halted } = this.#protocol.status
        const isReady = caughtUp && halted === undefined
        invariant(!isReady || seq <= input.lastSeq, "a replica that is ahead of the log is not ready")
      }
      for (const output of outputs) {
        hooks.onOutput?.(output)
        if (decides === "primary") writer?.checkOutput(output)
        this.emit(output)
      }
    } catch (cause) {
      this.failure = cause instanceof Error ? cause : new Error(String(cause))
    }
  }

  /**
   * Performs one output of the replica's protocol, such as sending a message or writing to disk. The
   * simulation also calls this method to inject outputs that the protocol did not produce.
   */
  emit(output: ReplicaOutput): void {
    switch (output._tag) {
      case "Send":
        return this.#options.toClient(this.replica, output.to, output.bytes)
      case "SendToPeer":
        return this.#options.toPeers(this.replica, output.bytes, output.to)
      case "Publish":
      case "LookUpRosters":
        return this.#options.hooks.toChannels?.(output)
      case "Wake":
        return this.#wakeAfter(output.afterMs)
      case "Journal":
        return this.#journal(output)
      case "Recovered":
        return void (this.#options.disk.state = "intact")
      case "Trim":
        this.#options.disk.journal.trim(output.below)
        return this.#options.disk.release(output.below)
      case "Execute":
        return this.#execute(output)
      case "RunEffect":
        return this.#runEffect(output)
      case "AbortEffect":
        return this.#options.effects.abort(output.id)
      case "SetAside": // only an operator reads the copy
      case "Compacted": // no simulated operator waits for this
        return
      case "Continue":
        return this.#process.defer("the rest", () => this.#step({ _tag: "Continue" }))
      case "Persist":
        return this.#persist(output.changes)
      case "Request":
        return this.#options.toPeer(this.replica, output.to, output.request)
      case "Stage":
        return this.#options.disk.stage.add(output.bucket)
      case "Install":
        return this.#install(output)
      case "Reload":
        return this.#reload(output)
      case "Append":
      case "Truncatable":
      case "Waive":
      case "Locate":
      case "Reattach":
        return this.#useLog(output)
      case "Trusted":
        return void (this.#options.disk.probation = "passed") // approximation of the production marker
      case "Rejoin":
        return this.#rejoin(output.report)
      case "Halt":
        return this.#halt(output.report)
      case "Report":
        return this.#report(output.event)
      default:
        return this.#options.disk.storeForWatchdog(output)
    }
  }

  #useLog(output: Exclude<LogOutput, { readonly _tag: "Trusted" }>): void {
    switch (output._tag) {
      case "Append":
        return this.#append("attest", `replica.${this.replica}`, output.bytes)
      case "Truncatable":
        // in modes with a journal, checkpoint positions refer to the journal, not the log
        if (!this.#options.mode.uses.includes("journal")) this.#options.disk.release(output.below)
        return this.#options.onTruncatable(output.below)
      case "Waive":
        return this.#append("waiver", "operator", output.bytes)
      case "Locate":
        return this.#locate()
      case "Reattach":
        return output.complaint === undefined ? this.#reattach() : this.#complain(output.complaint)
    }
  }

  /** Like production, this drops the checkpoints that have not been written. */
  #reload({ discardsUpTo }: ReplicaOutput & { readonly _tag: "Reload" }): void {
    this.#options.schedule.note(`${this.replica} reloads its checkpoint`)
    this.#options.disk.crash()
    if (discardsUpTo !== undefined) this.#options.disk.forgetCheckpoints()
    this.#protocol = this.#restoreProtocol()
    this.#reattach()
  }

  /** The answer is sometimes outdated. */
  #locate(): void {
    const { mode, log, network, schedule, random, replica } = this.#options
    const [protocol, { firstSeq: from }] = [this.#protocol, log.state(replica, false)]
    const finder = mode.certificates({ ...this.#options.rosterCopy(), from, purpose: "fetch" })
    finder.read(log.entries(replica).filter(({ seq }) => seq >= from))
    const found = finder.durable?.seq ?? 0
    const seq = random.chance(0.1) ? random.integer(0, found) : found
    schedule.after(
      Math.min(network.delayMs("log", replica, 4), LOG_REQUEST_TIMEOUT_MS),
      `${replica} locates`,
      () =>
        this.#receive(
          "a position",
          () => protocol === this.#protocol && this.#step({ _tag: "Located", seq }),
        ),
    )
  }

  #complain(complaint: HaltReport): void {
    this.halts.push(complaint)
    this.#attachElsewhere()
  }

  #halt(report: HaltReport): void {
    this.halts.push(report)
    this.activeAtMs = this.#options.schedule.nowMs
    this.#options.schedule.note(`${this.replica} halts: ${report.reason}`)
    this.#detach()
  }

  /**
   * Adds some of the events that the replica reports to operators, such as a new term or a roster change, to
   * the simulation's event trace.
   */
  #report(event: ReplicaEvent): void {
    const { schedule } = this.#options
    switch (event.event) {
      case "term":
        return schedule.note(`${this.replica}: ${event.primary} is the primary of term ${event.term}`)
      case "membership":
        return schedule.note(`${this.replica} is ${event.role} in ${event.epoch}`)
      case "build":
        return schedule.note(`${this.replica}: build ${event.build.slice(0, 8)}`)
      case "waits":
        return schedule.note(`${this.replica} waits: ${event.detail}`)
      default: // other events are not traced
    }
  }

  #execute({ execution }: ReplicaOutput & { readonly _tag: "Execute" }): void {
    const protocol = this.#protocol
    this.#options.hooks.execute?.(execution, (executed) => {
      if (protocol === this.#protocol)
        this.#receive("an outcome", () => this.#step({ _tag: "Executed", executed }))
    })
  }

  /** The result is lost with the protocol instance that has asked for it. */
  #runEffect(request: EffectRequest): void {
    const protocol = this.#protocol
    this.#options.effects.run(request, (ended) =>
      this.#receive("an effect's result", () => {
        if (protocol === this.#protocol) this.#step(ended)
      }),
    )
  }

  #persist(changes: CheckpointChanges): void {
    const [writer, protocol] = [this.#writer, this.#protocol]
    if (writer === undefined) return this.#write(changes)
    writer.delay(changes, () => protocol === this.#protocol && this.#write(changes))
  }

  #write(changes: CheckpointChanges): void {
    const { disk } = this.#options
    const { incarnation } = this.#process
    disk.write(changes, () => {
      if (incarnation !== this.#process.incarnation) return
      const { seq } = changes
      this.#receive("synced", () => this.#step({ _tag: "Persisted", seq, fetched: disk.fetched }))
    })
  }

  #append(label: string, source: string, bytes: Uint8Array): void {
    const { network, log } = this.#options
    const protocol = this.#options.hooks.needsAcks === true ? this.#protocol : undefined
    network.send(this.replica, "log", label, "connection", () =>
      log.enqueue(() => {
        const result = log.append(this.replica, source, bytes)
        if (protocol === undefined || result?._tag !== "Appended") return
        network.send("log", this.replica, "ack", "connection", () =>
          this.#receive("an ack", () => protocol === this.#protocol && this.#step(result)),
        )
      }),
    )
  }

  #journal(output: ReplicaOutput & { readonly _tag: "Journal" }): void {
    const { disk } = this.#options
    const { incarnation } = this.#process
    disk.journal.write(output, (write) => {
      if (incarnation === this.#process.incarnation)
        this.#receive("the journal", () => this.#step({ _tag: "Journaled", write }))
    })
  }

  #now(): ClockReading {
    const nowMs = this.#options.schedule.nowMs * this.#clockRate
    return { monotonicMs: nowMs, wallMs: nowMs }
  }

  /** `afterMs` is measured on the replica's own clock, and rounded up as in production. */
  #wakeAfter(afterMs: number): void {
    const [wake, { incarnation }] = [++this.#wakes, this.#process]
    this.#options.schedule.after(Math.ceil(afterMs) / this.#clockRate, `${this.replica} wakes`, () => {
      if (wake === this.#wakes && incarnation === this.#process.incarnation)
        this.#receive("a wake-up", () => this.#step({ _tag: "Wake" }))
    })
  }

  #tick(incarnation: number): void {
    const { schedule, network, mode } = this.#options
    const delayMs = mode.tickMs + this.#process.starvationMsAt(schedule.nowMs + mode.tickMs)
    schedule.after(delayMs, `${this.replica} tick`, () => {
      if (incarnation !== this.#process.incarnation) return
      if (!this.#process.isPaused) {
        if (this.#consumer !== undefined && !network.isCut("log", this.replica))
          this.#lastContactAtMs = Math.max(this.#lastContactAtMs, this.#consumer.lastContactAtMs())
        this.#step({ _tag: "Tick" })
        this.#carryOutScrub(this.#scrubber.tick(this.#now().monotonicMs))
        if (this.#consumer !== undefined && schedule.nowMs - this.#lastContactAtMs > SILENCE_MS_MAX)
          this.#reattach()
      }
      this.#tick(incarnation)
    })
  }

  /** Serves a peer's request for a checkpoint on this replica's disk. */
  serve(request: TransferRequest): ReadonlyArray<TransferReply> {
    if (!this.isUp) return []
    const { disk, hooks } = this.#options
    if (request.seq !== NEWEST_CHECKPOINT) disk.noteRead(request.seq)
    return hooks.serve?.(disk, request) ?? this.#scrubber.serve(request)
  }

  #carryOutScrub(outputs: ReadonlyArray<ScrubberOutput>): void {
    for (const output of outputs)
      if (output._tag === "Request") this.emit(output)
      else if (output._tag === "Checkpoint") this.#step({ _tag: "Checkpoint", reason: "backup" })
      else this.scrubs[output._tag]++
  }

  /** Delivers a peer's reply to a checkpoint request. */
  answer(from: ReplicaId, answer: TransferReply): void {
    this.#receive("answer", () => {
      if (!("seq" in answer) || answer.seq !== NEWEST_CHECKPOINT) this.#step({ _tag: "Answer", from, answer })
      else this.#carryOutScrub(this.#scrubber.handleReply(from, answer))
    })
  }

  #install({ checkpoint, takesOverAt }: ReplicaOutput & { readonly _tag: "Install" }): void {
    const { disk, mode, schedule } = this.#options
    schedule.note(`${this.replica} installs a checkpoint`)
    this.transfers++
    this.repairedAtSeq = this.#options.log.entries(this.replica).length
    try {
      const { header } = checkpoint
      const isWhole = mode.storage === "copies"
      const isInstalled = isWhole && disk.install(checkpoint)
      const rows = isWhole ? undefined : disk.stage.take(checkpoint)
      // a full copy reuses local rows, which may be corrupt
      this.#protocol =
        rows === undefined
          ? this.#restoreProtocol({
              replayBytesMin: undefined,
              ...(isInstalled && takesOverAt !== undefined && { takesOverAt }),
            })
          : this.#createProtocol({ replayBytesMin: undefined, restore: { header, rows } })
    } catch (cause) {
      // each fetched bucket was verified, so an error here is a bug
      this.failure = cause instanceof Error ? cause : new Error(String(cause))
      return
    }
    this.#reattach()
  }

  /**
   * Connects to the log in the same steps as the production log reader. Fetches the log's id and bounds,
   * passes them to the protocol, and then reads entries from the position that the protocol requests.
   */
  #reattach(): void {
    const { schedule, network, log, replica } = this.#options
    this.#detach()
    if (!this.#options.mode.uses.includes("log")) return
    const attempt = this.#attempt
    const current = (action: () => void) => (): void => {
      if (attempt === this.#attempt) this.#receive("attach", action)
    }
    const retry = current(() => this.#reattach())
    if (log.isUnavailable || network.isCut(replica, "log") || network.isCut("log", replica)) {
      schedule.after(ATTACH_RETRY_MS, `${replica} attaches again`, retry)
      return
    }
    schedule.after(
      Math.min(network.delayMs("log", replica, 2), LOG_REQUEST_TIMEOUT_MS),
      `${replica} attaches`,
      current(() => {
        const copied = this.#options.rosterCopy()
        this.#step({ _tag: "Attached", ...log.state(replica, true), ...copied })
        if (attempt !== this.#attempt) return
        this.#lastContactAtMs = schedule.nowMs
        // the log may grow or be truncated before reading starts
        const read = current(() => this.#read(attempt))
        schedule.after(network.delayMs("log", replica, 2), `${replica} reads`, read)
      }),
    )
  }

  #read(attempt: number): void {
    const { schedule, log, replica } = this.#options
    if (this.#protocol === undefined) return
    this.#lastContactAtMs = schedule.nowMs
    this.#consumer = log.read(replica, this.#protocol.status.from, (entries) => {
      if (attempt === this.#attempt) this.#receive("entries", () => this.#handleEntries(attempt, entries))
    })
  }

  #handleEntries(attempt: number, entries: ReadonlyArray<Entry>): void {
    if (attempt !== this.#attempt) return
    this.#lastContactAtMs = this.#options.schedule.nowMs
    // deliver sometimes as one batch, as in production, and sometimes singly, so that each position can be
    // compared
    const pieces = this.#options.random.chance(0.3) ? [entries] : entries.map((entry) => [entry])
    for (const piece of pieces) {
      this.#step({ _tag: "Entries", entries: piece })
      const status = this.#protocol?.status
      if (status === undefined || status.halted !== undefined || attempt !== this.#attempt) return
      this.activeAtMs = this.#options.schedule.nowMs
      this.#options.hooks.onEntriesRead?.(status)
    }
  }
}

const ENDING_OUTPUTS: ReadonlySet<ReplicaOutput["_tag"]> = new Set(["Halt", "Rejoin", "Install", "Reload"])
