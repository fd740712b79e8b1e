import type { Host, HostEvent } from "lockstep"
import type { HealthSource } from "./health.ts"

/** The program's health from start to exit. Until `host()` has joined a group, there is no host to ask. */
export class ReplicaState implements HealthSource {
  readonly #names: { readonly replica: string; readonly group: string }
  /** Why the replica waits, by group. */
  readonly #reasons = new Map<string, string>()
  #host: Host | undefined
  #isStopping = false

  constructor({ replica, group }: { readonly replica: string; readonly group: string }) {
    this.#names = { replica, group }
  }

  handle(event: HostEvent): void {
    if (event.event === "group-waits") this.#reasons.set(event.group, event.detail)
  }

  started(host: Host): void {
    this.#host = host
  }

  stopping(): void {
    this.#host = undefined
    this.#reasons.clear()
    this.#isStopping = true
  }

  get live(): boolean {
    return this.#host?.live ?? true
  }

  get caughtUp(): boolean {
    return this.#host?.caughtUp ?? false
  }

  get logs(): Host["logs"] {
    return this.#host?.logs ?? []
  }

  report(): object {
    if (this.#host !== undefined) return this.#host.report()
    const waiting = [...this.#reasons].map(([group, reason]) => ({ group, reason }))
    const phase = this.#isStopping ? "draining" : "starting"
    return { ...this.#names, live: true, caughtUp: false, phase, waiting, partitions: [] }
  }
}
