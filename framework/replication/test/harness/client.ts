import type { ActorDefinition } from "@lockstep/actor"
import { encodeShared, type LockstepError, NoQuorum, OutcomeUnknown } from "@lockstep/core"
import type { ClientInput, ClientOutput, ClientProtocol, Reads } from "@lockstep/replication"
import { Call } from "./call.ts"
import type { Network } from "./network.ts"
import type { Seen } from "./seen.ts"

/** A client, whose messages wait in the network until they are moved. */
export class Client {
  /** What the next calls are traced by. */
  trace: string | undefined
  /** What the next queries may miss. */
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

  /** Issues a call of the first class; it is sent with the others of the turn at `flush`. */
  issue(member: string, key: string, ...args: ReadonlyArray<unknown>): Call {
    const [[type = "", definition] = []] = this.#definitions
    const isQuery = definition?.members.get(member)?.kind === "query"
    const sent = { type, member, key, args: encodeShared(args), trace: this.trace }
    const call = new Call({ ...sent, isLong: member === "linger", ...(isQuery && { reads: this.reads }) })
    this.step({ _tag: "Submit", calls: [call], nowMs: this.#around.nowMs })
    return call
  }

  flush(): void {
    this.step({ _tag: "Flush", nowMs: this.#around.nowMs })
  }

  /** The caller of a call that is undecided asks again. */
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

/** The number that an undecided call can be asked for by. */
function commandOf(error: LockstepError | undefined): number {
  const isUndecided = error instanceof NoQuorum || error instanceof OutcomeUnknown
  return (isUndecided ? error.command?.number : undefined) ?? -1
}
