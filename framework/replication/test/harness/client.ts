import { type ActorDefinition, KEYS_METHOD } from "@lockstep/actor"
import { encodeIntoSharedBuffer, type LockstepError, NoQuorum, OutcomeUnknown } from "@lockstep/core"
import type { ClientInput, ClientOutput, ClientProtocol, Reads } from "@lockstep/replication"
import { Call } from "./call.ts"
import type { Network } from "./network.ts"
import type { Seen } from "./seen.ts"

/** A client whose messages stay in the network until the test delivers them. */
export class Client {
  /** Trace context for subsequent calls. */
  trace: string | undefined
  /** Read consistency for subsequent queries. */
  reads: Reads = "linearizable"
  readonly protocol: ClientProtocol<Call>
  readonly #definitions: ReadonlyMap<string, ActorDefinition>
  readonly #around: { readonly nowMs: number; readonly network: Network; readonly seen: Seen }

  constructor(
    protocol: ClientProtocol<Call>,
    definitions: ReadonlyMap<string, ActorDefinition>,
    around: { readonly nowMs: number; readonly network: Network; readonly seen: Seen },
  ) {
    this.protocol = protocol
    this.#definitions = definitions
    this.#around = around
  }

  /** Submits a call to the first actor class. `flush` sends it with the other pending calls. */
  issue(member: string, key: string, ...args: ReadonlyArray<unknown>): Call {
    const [[type = "", definition] = []] = this.#definitions
    const isQuery = member === KEYS_METHOD.name || definition?.members.get(member)?.kind === "query"
    const sent = { type, member, key, args: encodeIntoSharedBuffer(args), trace: this.trace }
    const call = new Call({ ...sent, isLong: member === "linger", ...(isQuery && { reads: this.reads }) })
    this.step({ _tag: "Submit", calls: [call], nowMs: this.#around.nowMs })
    return call
  }

  flush(): void {
    this.step({ _tag: "Flush", nowMs: this.#around.nowMs })
  }

  /** Retries an undecided call. */
  retry(call: Call): Call {
    const again = call.again()
    const { nowMs } = this.#around
    this.step({ _tag: "Retry", number: commandOf(call.error), call: again, nowMs })
    return again
  }

  step(input: ClientInput<Call>): void {
    for (const output of this.protocol.step(input)) this.#carryOut(output)
  }

  #carryOut(output: ClientOutput<Call>): void {
    const { network, seen } = this.#around
    switch (output._tag) {
      case "Append":
        return void network.toLog.push(output)
      case "SendToReplica":
        seen.asked.push(output.replica)
        return network.ask({ to: output.replica, bytes: output.bytes, token: output.token })
      case "Settle":
        for (const [index, call] of output.calls.entries()) call?.answer(output, index)
        return
      case "Fail":
        return output.call.fail(output.error)
      case "Dissent":
        return void seen.dissents.push(output)
      case "Late":
        return void seen.late.push(output)
      case "Refresh":
        seen.refreshes++
    }
  }
}

/** Returns the command number for retrying an undecided call, or -1. */
function commandOf(error: LockstepError | undefined): number {
  const isUndecided = error instanceof NoQuorum || error instanceof OutcomeUnknown
  return (isUndecided ? error.command?.number : undefined) ?? -1
}
