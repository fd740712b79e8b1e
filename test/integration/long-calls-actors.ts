import { type ActorContext, Command, primaryBackup, Query, Replicated } from "lockstep"

function computeFor(ms: number): void {
  for (const untilMs = performance.now() + ms; performance.now() < untilMs;);
}

@Replicated({
  name: "Ledger",
  version: 1,
  mode: primaryBackup({ replication: "synchronous" }),
  messaging: true,
})
export class Ledger {
  closings = 0

  @Command()
  schedule(keys: ReadonlyArray<string>, how: "computes" | "blocks", context: ActorContext): void {
    for (const key of keys) context.send(Ledger, key, { after: 100 }).close(how)
  }

  @Command()
  close(how: "computes" | "blocks"): number {
    if (how === "computes") computeFor(2000)
    else Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2000)
    return ++this.closings
  }

  @Query()
  read(ms: number): number {
    computeFor(ms)
    return this.closings
  }
}

export const actors = [Ledger]
