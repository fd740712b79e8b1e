import type { ReplicaId } from "@lockstep/core"
import type {
  ClientOutput,
  HaltReport,
  LateVote,
  PrimaryNotice,
  ReplicaEvent,
  ReplicaOutput,
  TermStarted,
  TransferRequest,
} from "@lockstep/replication"
import type { Call } from "./call.ts"

/** What happened in a cluster, in its order, for tests to look at. A test may clear any of it. */
export class Seen {
  /** What replicas complained of, halted at, or begin anew for. */
  readonly halts: Array<{
    readonly replica: ReplicaId
    readonly does: "Halt" | "Reattach" | "Rejoin"
    readonly report: HaltReport
  }> = []
  /** Why replicas do not go on. */
  readonly waits: Array<{ readonly replica: ReplicaId; readonly detail: string }> = []
  readonly terms: Array<{ readonly report: TermStarted }> = []
  /** What primaries told operators. */
  readonly notices: Array<{ readonly from: ReplicaId; readonly notice: PrimaryNotice }> = []
  /** What else replicas told operators. */
  readonly events: Array<{ readonly from: ReplicaId; readonly event: ReplicaEvent }> = []
  /** What replicas told each other, whether or not it got there. */
  readonly told: Array<{ readonly from: ReplicaId; readonly to: ReplicaId; readonly bytes: Uint8Array }> = []
  /** What replicas sent to clients, likewise. */
  readonly sent: Array<{ readonly from: ReplicaId; readonly bytes: Uint8Array }> = []
  /** Batches that one replica executed for all: by whom, and the number of the first command. */
  readonly executions: Array<string> = []
  /** What replicas asked of each other's checkpoints. */
  readonly requests: Array<TransferRequest> = []
  /** How often a peer's checkpoint was put in place of what a replica had. */
  installed = 0
  /** Whom the client has asked something. */
  readonly asked: Array<ReplicaId> = []
  readonly dissents: Array<ClientOutput<Call> & { readonly _tag: "Dissent" }> = []
  readonly late: Array<LateVote> = []
  /** How often the client asked for the current roster. */
  refreshes = 0

  /** What a replica says that leads to nothing in a test. */
  replica(replica: ReplicaId, output: ReplicaOutput): void {
    switch (output._tag) {
      case "Halt":
      case "Rejoin":
        return void this.halts.push({ replica, does: output._tag, report: output.report })
      case "Reattach":
        if (output.complaint !== undefined)
          this.halts.push({ replica, does: output._tag, report: output.complaint })
        return
      case "Report":
        return this.#event(replica, output.event)
      case "Install":
        this.installed++
        return
      default:
    }
  }

  #event(replica: ReplicaId, event: ReplicaEvent): void {
    switch (event.event) {
      case "waits":
        return void this.waits.push({ replica, detail: event.detail })
      case "term":
        return void this.terms.push({ report: event })
      case "in-sync":
      case "serves":
        return void this.notices.push({ from: replica, notice: event })
      default:
        this.events.push({ from: replica, event })
    }
  }
}
