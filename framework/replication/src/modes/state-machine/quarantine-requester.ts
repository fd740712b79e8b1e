import { classQuarantinesOf, type QuarantinedMethod } from "@lockstep/actor"
import type { ReplicaId } from "@lockstep/core"
import type { ReplicaOutput } from "../../protocol/mode.ts"
import { STATE_MACHINE_ENTRIES } from "./entries.ts"
import type { PartitionState } from "./partition-state.ts"

const NONE: ReadonlyArray<QuarantinedMethod> = []

/** Exchanges quarantines with the replica's other partitions, and requests theirs in this log. Not replicated. */
export class QuarantineRequester {
  readonly #replica: ReplicaId
  readonly #state: PartitionState
  #shared: ReadonlyArray<QuarantinedMethod> | undefined
  #received = NONE
  #isDue = false

  constructor(replica: ReplicaId, state: PartitionState) {
    this.#replica = replica
    this.#state = state
  }

  /** Takes the methods of all partitions. Without an argument, repeats the requests that the log lacks. */
  receive(methods = this.#received): void {
    this.#received = methods
    this.#isDue = methods.length > 0
  }

  /** A replica that is `"behind"` may hold a quarantine that has been lifted since. */
  step(standing: "current" | "behind", outputs: Array<ReplicaOutput>): void {
    const { gate, voter } = this.#state
    const methods = standing === "current" ? gate.quarantine.methods : NONE
    if (methods !== this.#shared) outputs.push({ _tag: "ShareQuarantine", methods: (this.#shared = methods) })
    if (!this.#isDue || standing === "behind") return
    this.#isDue = false
    if (!voter.mayVote) return
    // A lift reaches the partitions one after the other, and the last one must not undo it.
    for (const wanted of classQuarantinesOf(this.#received, gate.liftedMs)) {
      const request = { ...wanted, replica: this.#replica }
      if (gate.requests.has(request)) continue
      outputs.push({ _tag: "Append", bytes: STATE_MACHINE_ENTRIES.encode("QuarantineRequest", request) })
    }
  }
}
