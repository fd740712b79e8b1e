import type { ReplicaId } from "@lockstep/core"
import type {
  ClientOutput,
  HaltReport,
  LateVote,
  PrimaryLifecycleEvent,
  ReplicaEvent,
  ReplicaOutput,
  TermStarted,
  TransferRequest,
} from "@lockstep/replication"
import type { Call } from "./call.ts"

/** Ordered records of what happened in a cluster, for assertions. A test may clear any of them. */
export class Seen {
  /** Reports from replicas that halted, reattached or rejoined. */
  readonly halts: Array<{
    readonly replica: ReplicaId
    readonly does: "Halt" | "Reattach" | "Rejoin"
    readonly report: HaltReport
  }> = []
  /** Reasons that replicas gave for waiting. */
  readonly waits: Array<{ readonly replica: ReplicaId; readonly detail: string }> = []
  readonly terms: Array<{ readonly report: TermStarted }> = []
  /** Operator notices from primaries. */
  readonly notices: Array<{ readonly from: ReplicaId; readonly notice: PrimaryLifecycleEvent }> = []
  /** All other operator events. */
  readonly events: Array<{ readonly from: ReplicaId; readonly event: ReplicaEvent }> = []
  /** Peer messages, including dropped ones. */
  readonly peerMessages: Array<{
    readonly from: ReplicaId
    readonly to: ReplicaId
    readonly bytes: Uint8Array
  }> = []
  /** Messages to clients, including dropped ones. */
  readonly sent: Array<{ readonly from: ReplicaId; readonly bytes: Uint8Array }> = []
  /** Batches executed by a single replica, as "replica: first command number". */
  readonly executions: Array<string> = []
  /** Checkpoint transfer requests between replicas. */
  readonly requests: Array<TransferRequest> = []
  /** Number of peer checkpoints installed. */
  installed = 0
  /** The replicas that have kept a copy of their history. */
  readonly setAside: Array<ReplicaId> = []
  /** The recipient of each client request. */
  readonly asked: Array<ReplicaId> = []
  readonly dissents: Array<ClientOutput<Call> & { readonly _tag: "Dissent" }> = []
  readonly late: Array<LateVote> = []
  /** Number of roster refreshes that the client requested. */
  refreshes = 0

  /** Records a replica output that has no other effect in a test. */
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
      case "SetAside":
        return void this.setAside.push(replica)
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
