import { type Entry, invariant, Malformed, type ReplicaId } from "@lockstep/core"
import {
  answersTo,
  type CheckpointChanges,
  type HaltReport,
  type Now,
  type ReplicaEvent,
  type ReplicaInput,
  type ReplicaOptions,
  type ReplicaOutput,
  type ReplicaProtocol,
  type TransferAnswer,
  type TransferRequest,
} from "@lockstep/replication"
import type { SimulatedLog } from "./log.ts"
import { SimulatedProcess } from "./process.ts"
import type { SimulatedReplicaOptions } from "./surroundings.ts"

/** As in production: how long a tail is silent before it is made anew. */
const SILENCE_MS_MAX = 1250
const ATTACH_AGAIN_MS = 100
/** What the log is asked is asked again after so long. */
const ANSWER_MS_MAX = 2000

/**
 * A replica process: the production protocol, in a shell that crashes, stands still, is slow, and has a clock of its own. What the
 * mode has besides goes with it.
 */
export class SimulatedReplica {
  readonly replica: ReplicaId
  readonly halts: Array<HaltReport> = []
  /** It broke an invariant, and so stopped. */
  failure: Error | undefined
  /** How often it forgot what it knew, because the others knew better. */
  repairs = 0
  /** Where it began to be as good as the others, as far as it is. */
  repairedAtSeq = 0
  /** When it last executed something, or halted. */
  activeAtMs = 0
  /** Checkpoints that it fetched from peers. */
  transfers = 0
  /** An operator has stopped it: the end of a fault does not start it. */
  isRetired = false
  readonly #options: SimulatedReplicaOptions
  readonly #process: SimulatedProcess
  #protocol: ReplicaProtocol | undefined
  #clockRate = 1
  #attempt = 0
  #consumer: ReturnType<SimulatedLog["read"]> | undefined
  #heardAtMs = 0

  constructor(options: SimulatedReplicaOptions) {
    this.#options = options
    this.replica = options.replica
    this.#process = new SimulatedProcess(options.schedule, options.replica)
    if (!options.mode.uses.includes("log"))
      options.disk.journal.onHealth = (input) => this.#receive("the journal", () => this.#step(input))
    this.start()
  }

  get protocol(): ReplicaProtocol | undefined {
    return this.#protocol
  }

  get isUp(): boolean {
    return this.#protocol !== undefined && !this.#process.isPaused && this.failure === undefined
  }

  start(): void {
    if (this.#protocol !== undefined || this.isRetired) return
    const { random, drawClockRate } = this.#options
    this.#protocol = this.#restored()
    this.#process.start()
    this.#clockRate = drawClockRate(random)
    this.#reattach()
    this.#tick(this.#process.life)
  }

  /** The protocol with what the disk holds; from the beginning, where that is damaged. */
  #restored(takesOverAt?: number): ReplicaProtocol {
    const { mode, settings, disk } = this.#options
    const kept = settings.checkpointEveryBatches === undefined ? undefined : disk.load()
    const isWhole = mode.storage === "copies" // a shard is nothing to begin with
    try {
      const takesOver = takesOverAt === undefined ? {} : { takesOverAt }
      return this.#begin(kept && (isWhole ? { restore: kept, ...takesOver } : { shardOf: kept.header }))
    } catch (cause) {
      if (!(cause instanceof Malformed)) throw cause
    }
    disk.forgetCheckpoints()
    return this.#begin(undefined)
  }

  /** As in production: what is known is forgotten, and another server is asked. */
  #rejoin(report: HaltReport): void {
    this.halts.push(report)
    this.#options.schedule.note(`${this.replica} rejoins: ${report.reason}`)
    this.repairs++
    this.repairedAtSeq = this.#options.log.entries(this.replica).length
    const { disk } = this.#options
    disk.wipe()
    disk.probation = "open"
    this.#protocol = this.#begin(undefined)
    this.#attachElsewhere()
  }

  #attachElsewhere(): void {
    this.#options.log.moveOn(this.replica)
    this.#reattach()
  }

  #begin(from: Pick<ReplicaOptions, "restore" | "shardOf" | "takesOverAt"> | undefined): ReplicaProtocol {
    const { mode, membership, settings, disk, replica, attendant } = this.#options
    const { state } = disk
    if (state === "first-start") disk.state = "intact"
    return mode.replica({
      ...membership,
      ...settings,
      replica,
      callers: "unrestricted",
      shelf: disk,
      disk: state,
      ...attendant.begin(from?.restore?.header),
      staged: mode.storage === "copies" ? disk.held : disk.stage.digests(),
      ...from,
      ...(disk.probation !== undefined && { probation: disk.probation }),
    })
  }

  /** SIGKILL: everything that was neither in the log nor on the disk is gone. */
  crash(): void {
    this.#options.disk.crash()
    this.#protocol = undefined
    this.#process.crash()
    this.#detach()
  }

  /** It reads the log no more. */
  #detach(): void {
    this.#attempt++
    this.#consumer?.close()
    this.#consumer = undefined
  }

  /** What arrives waits. */
  pause(): void {
    if (this.#protocol !== undefined) this.#process.pause()
  }

  resume(): void {
    this.#process.resume()
  }

  slowDown(ms: number): void {
    this.#process.slowDown(ms)
  }

  /** A message of a client. */
  message(bytes: Uint8Array): void {
    this.#receive("message", () => this.#step({ _tag: "Message", bytes }))
  }

  /** What a peer told, or somebody under its name. */
  peer(from: string, bytes: Uint8Array): void {
    this.#receive("peer", () => this.#step({ _tag: "Peer", from, bytes }))
  }

  /** An operator wants another primary or roster, or that this process ends. */
  request(input: ReplicaInput & { readonly _tag: "HandOver" | "Leave" | "Roster" }): void {
    this.#receive("a request", () => this.#step(input))
  }

  readonly #receive = (what: string, happen: () => void): void => this.#process.receive(what, happen)

  #step(input: ReplicaInput): void {
    if (this.#protocol === undefined || this.failure !== undefined) return
    const { attendant } = this.#options
    try {
      const outputs = attendant.step(this.#protocol, input, this.#now())
      const end = outputs.findIndex(({ _tag }) => _tag === "Halt" || _tag === "Rejoin" || _tag === "Install")
      const isLast = end < 0 || outputs.slice(end + 1).every(({ _tag }) => _tag === "Report")
      invariant(isLast, "nothing follows a halt")
      for (const output of outputs) {
        attendant.says?.(output)
        this.say(output)
      }
    } catch (cause) {
      this.failure = cause instanceof Error ? cause : new Error(String(cause))
    }
  }

  /** Carries out what the protocol, or somebody in its place, says. */
  say(output: ReplicaOutput): void {
    switch (output._tag) {
      case "Send":
        return this.#options.toClient(this.replica, output.to, output.bytes)
      case "Tell":
        return this.#options.toPeers(this.replica, output.bytes, output.to)
      case "Journal":
        return this.#journal(output)
      case "Recovered":
        this.#options.disk.state = "intact"
        return
      case "Trim":
        this.#options.disk.journal.trim(output.below)
        return this.#options.disk.release(output.below)
      case "Execute": {
        const protocol = this.#protocol
        return this.#options.attendant.execute?.(output.execution, (executed) => {
          if (protocol === this.#protocol)
            this.#receive("an outcome", () => this.#step({ _tag: "Executed", executed }))
        })
      }
      case "Continue":
        return this.#process.soon("the rest", () => this.#step({ _tag: "Continue" }))
      case "Persist":
        return this.#persist(output.changes)
      case "Attest":
        return this.#append("attest", `replica.${this.replica}`, output.bytes)
      case "Truncatable":
        // with a journal, checkpoints are at its positions
        if (!this.#options.mode.uses.includes("journal")) this.#options.disk.release(output.below)
        return this.#options.onTruncatable(output.below)
      case "Request":
        return this.#options.toPeer(this.replica, output.to, output.request)
      case "Stage":
        return this.#options.disk.stage.add(output.bucket)
      case "Install":
        return this.#install(output)
      case "Waive":
        return this.#append("waiver", "operator", output.bytes)
      case "Reattach":
        if (output.complaint === undefined) return this.#reattach()
        this.halts.push(output.complaint)
        return this.#attachElsewhere()
      case "Trusted":
        this.#options.disk.probation = "passed" // until the process ends; that is near enough
        return
      case "Rejoin":
        return this.#rejoin(output.report)
      case "Halt":
        this.halts.push(output.report)
        this.activeAtMs = this.#options.schedule.nowMs
        this.#options.schedule.note(`${this.replica} halts: ${output.report.reason}`)
        return this.#detach()
      case "Report":
        return this.#report(output.event)
    }
  }

  /** What an operator would read. */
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
      default: // the rest is in no trace
    }
  }

  #persist(changes: CheckpointChanges): void {
    const { disk } = this.#options
    const { life } = this.#process
    disk.write(changes, () => {
      if (life !== this.#process.life) return
      const { seq } = changes
      this.#receive("synced", () => this.#step({ _tag: "Persisted", seq, fetched: disk.fetched }))
    })
  }

  #append(what: string, source: string, bytes: Uint8Array): void {
    const { network, log } = this.#options
    network.send(this.replica, "log", what, "connection", () => log.append(this.replica, source, bytes))
  }

  #journal(output: ReplicaOutput & { readonly _tag: "Journal" }): void {
    const { disk } = this.#options
    const { life } = this.#process
    disk.journal.write(output, (write) => {
      if (life === this.#process.life)
        this.#receive("the journal", () => this.#step({ _tag: "Journaled", write }))
    })
  }

  #now(): Now {
    const nowMs = this.#options.schedule.nowMs * this.#clockRate
    return { monotonicMs: nowMs, wallMs: nowMs }
  }

  #tick(life: number): void {
    const { schedule, network, mode } = this.#options
    schedule.after(mode.tickMs, `${this.replica} tick`, () => {
      if (life !== this.#process.life) return
      if (!this.#process.isPaused) {
        if (this.#consumer !== undefined && !network.isCut("log", this.replica))
          this.#heardAtMs = Math.max(this.#heardAtMs, this.#consumer.heardAtMs())
        this.#step({ _tag: "Tick" })
        if (this.#consumer !== undefined && schedule.nowMs - this.#heardAtMs > SILENCE_MS_MAX)
          this.#reattach()
      }
      this.#tick(life)
    })
  }

  /** A peer asks for a checkpoint on this disk. */
  serve(request: TransferRequest): ReadonlyArray<TransferAnswer> {
    if (!this.isUp) return []
    const { disk, attendant } = this.#options
    return attendant.serve?.(disk, request) ?? [...answersTo(disk, request)]
  }

  /** What a peer answers. */
  answer(from: ReplicaId, answer: TransferAnswer): void {
    this.#receive("answer", () => this.#step({ _tag: "Answer", from, answer }))
  }

  #install({ checkpoint, takesOverAt }: ReplicaOutput & { readonly _tag: "Install" }): void {
    const { disk, mode, schedule } = this.#options
    schedule.note(`${this.replica} installs a checkpoint`)
    this.transfers++
    this.repairedAtSeq = this.#options.log.entries(this.replica).length
    try {
      const { header } = checkpoint
      const isWhole = mode.storage === "copies"
      if (isWhole) disk.install(checkpoint)
      const rows = isWhole ? undefined : disk.stage.take(checkpoint)
      // of a whole copy, rows stay that may have rotted
      this.#protocol =
        rows === undefined ? this.#restored(takesOverAt) : this.#begin({ restore: { header, rows } })
    } catch (cause) {
      // what was fetched was checked, piece by piece: it cannot be damaged
      this.failure = cause instanceof Error ? cause : new Error(String(cause))
      return
    }
    this.#reattach()
  }

  /** As the production tail does: ask what the log holds, tell the protocol, then read from where it says. */
  #reattach(): void {
    const { schedule, network, log, replica } = this.#options
    this.#detach()
    if (!this.#options.mode.uses.includes("log")) return
    const attempt = this.#attempt
    const current = (happen: () => void) => (): void => {
      if (attempt === this.#attempt) this.#receive("attach", happen)
    }
    const again = current(() => this.#reattach())
    if (log.isAway || network.isCut(replica, "log") || network.isCut("log", replica)) {
      schedule.after(ATTACH_AGAIN_MS, `${replica} attaches again`, again)
      return
    }
    schedule.after(
      Math.min(2 * network.delayMs(), ANSWER_MS_MAX),
      `${replica} attaches`,
      current(() => {
        const copied = this.#options.copied()
        this.#step({ _tag: "Attached", ...log.state(replica, true), ...copied })
        if (attempt !== this.#attempt) return
        this.#heardAtMs = schedule.nowMs
        // until it reads, the log goes on, and may be truncated
        const read = current(() => this.#read(attempt))
        schedule.after(2 * network.delayMs(), `${replica} reads`, read)
      }),
    )
  }

  #read(attempt: number): void {
    const { schedule, log, replica } = this.#options
    if (this.#protocol === undefined) return
    this.#heardAtMs = schedule.nowMs
    this.#consumer = log.read(replica, this.#protocol.status.from, (entries) => {
      if (attempt === this.#attempt) this.#receive("entries", () => this.#follow(attempt, entries))
    })
  }

  #follow(attempt: number, entries: ReadonlyArray<Entry>): void {
    if (attempt !== this.#attempt) return
    this.#heardAtMs = this.#options.schedule.nowMs
    // sometimes all at once, as production gives them; sometimes one by one, so that each position can be compared
    const pieces = this.#options.random.chance(0.3) ? [entries] : entries.map((entry) => [entry])
    for (const piece of pieces) {
      this.#step({ _tag: "Entries", entries: piece })
      const status = this.#protocol?.status
      if (status === undefined || status.halted !== undefined || attempt !== this.#attempt) return
      this.activeAtMs = this.#options.schedule.nowMs
      this.#options.attendant.reads?.(status)
    }
  }
}
