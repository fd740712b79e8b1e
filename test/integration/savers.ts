import { setTimeout as sleep } from "node:timers/promises"
import type { Client } from "lockstep"
import { expect, vi } from "vitest"
import { type Launch, ProcessGroup } from "../groups/processes.ts"
import { Purse } from "./purse.ts"

/** Without a temporary voter, calls wait for one restart. A call may take this much longer than the longest restart. */
const WAIT_MS_MAX = 10_000
let longestRestartMs = 0

/** Callers that each deposit one cent at a time into their own purse, and record the returned balances. */
export class Savers {
  readonly errors: Array<unknown> = []
  readonly returned: ReadonlyArray<Array<number>>
  readonly #client: Client
  readonly #callers: ReadonlyArray<Promise<void>>
  #stopped = false
  #longestCallMs = 0

  constructor(client: Client, count = 4) {
    this.#client = client
    this.returned = Array.from({ length: count }, () => [])
    this.#callers = this.returned.map((returned, i) => this.#save(`purse-${i}`, returned))
  }

  async #save(key: string, returned: Array<number>): Promise<void> {
    while (!this.#stopped) {
      const startMs = performance.now()
      await this.#client
        .actor(Purse, key)
        .deposit(1)
        .then(
          (balance) => returned.push(balance),
          (error) => this.errors.push(error),
        )
      this.#longestCallMs = Math.max(this.#longestCallMs, performance.now() - startMs)
      await sleep(10)
    }
  }

  /** Resolves when a deposit has raised a balance by `cents`, which shows which build is executing. */
  async raisedBy(cents: number): Promise<void> {
    const isRaised = () =>
      this.returned.some((returned) => (returned.at(-1) ?? 0) - (returned.at(-2) ?? 0) === cents)
    await vi.waitFor(() => expect(isRaised()).toBe(true), { timeout: 60_000 })
  }

  /**
   * Stops the callers. Returns, per purse, a digit for each deposit: the increase, 1 with the first build and
   * 2 with the next.
   */
  async stop(): Promise<ReadonlyArray<string>> {
    this.#stopped = true
    await Promise.all(this.#callers)
    expect(this.errors.map(String)).toEqual([])
    expect(this.#longestCallMs).toBeLessThan(longestRestartMs + WAIT_MS_MAX)
    const balances = await Promise.all(
      this.returned.map((_, i) => this.#client.actor(Purse, `purse-${i}`).balance()),
    )
    expect(balances).toEqual(this.returned.map((returned) => returned.at(-1)))
    return this.returned.map((returned) =>
      returned.map((balance, i) => balance - (returned[i - 1] ?? 0)).join(""),
    )
  }
}

const names = (count: number) => Array.from({ length: count }, (_, i) => `r${i}`)

/** Starts a group of 2f+1 replica processes. */
export async function started(faults: number) {
  const group = await ProcessGroup.start({
    module: new URL("purse.ts", import.meta.url),
    names: names(2 * faults + 1),
    disks: true,
    env: { FAULTS: String(faults) },
  })
  return { group, client: await group.connect() }
}

/** Restarts the replicas as a supervisor would: each one after the previous one is ready. */
export async function restart(
  group: ProcessGroup,
  replicas: ReadonlyArray<string>,
  code: string,
  env: Launch["env"] = {},
): Promise<void> {
  for (const replica of replicas) {
    const startMs = performance.now()
    expect(await group.replica(replica).stop()).toBe(0)
    await (await group.add(replica, { env: { CODE: code, ...env } })).start()
    longestRestartMs = Math.max(longestRestartMs, performance.now() - startMs)
  }
}
