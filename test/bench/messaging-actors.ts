import { type ActorContext, Command, Replicated, stateMachine } from "lockstep"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

/** One message for each of these receivers, after a delay or at once. */
export interface Mailing {
  readonly keys: ReadonlyArray<string>
  readonly afterMs: number
}

@Replicated({ name: "bench/Receiver", version: 1, mode, group: "to", messaging: true })
export class Receiver {
  value = 0

  /** The event tells the benchmark that the message has arrived. */
  @Command()
  receive(amount: number, context: ActorContext<number>): void {
    context.emit(this.add(amount))
  }

  @Command()
  add(amount: number): number {
    return (this.value += amount)
  }
}

@Replicated({ name: "bench/Sender", version: 1, mode, group: "from", messaging: true })
export class Sender {
  @Command()
  forward({ keys, afterMs }: Mailing, context: ActorContext): void {
    for (const key of keys) context.send(Receiver, key, afterMs > 0 ? { after: afterMs } : {}).receive(1)
  }
}

export const actors = [Sender, Receiver]
