import type { ReplicaProcess } from "lockstep/replica"
import type { ActorClient, Client } from "lockstep"
import { setTimeout as sleep } from "node:timers/promises"
import { expect, vi } from "vitest"
import type { ProcessGroupOptions } from "../groups/processes.ts"
import { Ledger } from "./ledger.ts"

// A busy machine is slow to start processes.
vi.setConfig({ testTimeout: 240_000, hookTimeout: 120_000 })

export type Fault = "value" | "state" | "error" | "flip"

/** Options for a group that hosts ledgers. The replicas named in `faults` run a faulty build. */
export function ledgers(
  faults: Readonly<Record<string, Fault>> = {},
): Pick<ProcessGroupOptions, "module" | "each"> {
  // A replica of another build would execute nothing, so faulty replicas share the name of the correct build.
  const build = Object.keys(faults).length === 0 ? {} : { LOCKSTEP_BUILD: "ledger" }
  return {
    module: new URL("ledger.ts", import.meta.url),
    each: (replica) => ({
      env: { ...build, ...(faults[replica] !== undefined && { FAULT: faults[replica] }) },
    }),
  }
}

/** Callers that record entries one after another, and remember every result. */
export class Load {
  /** The ledgers that only these callers write to. */
  readonly keys: ReadonlyArray<string>
  /** The index that was returned for each entry. */
  readonly answers = new Map<string, number>()
  readonly errors: Array<unknown> = []
  readonly #client: Client
  readonly #callers: ReadonlyArray<Promise<void>>
  #issued = 0
  #stopped = false

  constructor(client: Client, callers = 8) {
    this.#client = client
    const name = `load-${loads++}`
    this.keys = [0, 1, 2].map((i) => `${name}-${i}`)
    this.#callers = Array.from({ length: callers }, (_, i) => this.#call(`${name}-${i % 3}`))
  }

  /** Resolves after this many more entries are acknowledged. */
  async progress(answers: number): Promise<void> {
    const goal = this.answers.size + answers
    const deadline = performance.now() + 120_000
    while (this.answers.size < goal) {
      if (performance.now() > deadline)
        throw new Error(
          `only ${this.answers.size} of ${goal} were answered: ${this.errors.map(String).join()}`,
        )
      await sleep(2)
    }
  }

  /**
   * Stops the callers, and checks that every acknowledged entry exists exactly once, at its returned index.
   */
  async stopAndCheck(): Promise<void> {
    this.#stopped = true
    await Promise.all(this.#callers)
    expect(this.errors.map(String)).toEqual([])
    const found = new Map<string, ReadonlyArray<string>>()
    for (const key of this.keys) found.set(key, await allEntries(this.#client.actor(Ledger, key)))
    const wrong = [...this.answers].filter(([id, place]) => found.get(id.split("/")[0] ?? "")?.[place] !== id)
    expect(wrong).toEqual([])
    const recorded = [...found.values()].flat()
    expect(recorded.length).toBe(this.answers.size)
    expect(new Set(recorded).size).toBe(recorded.length)
  }

  async #call(key: string): Promise<void> {
    const ledger = this.#client.actor(Ledger, key)
    while (!this.#stopped) {
      const id = `${key}/${this.#issued++}`
      try {
        this.answers.set(id, await ledger.record(id))
        await sleep(PAUSE_MS) // leaves CPU time for other processes
      } catch (error) {
        this.errors.push(error)
        await sleep(10) // a failed test closes the client, which then rejects every call at once
        if (this.errors.length > 100) return
      }
    }
  }
}

const PAUSE_MS = 5

/** The number of loads created in this process. */
let loads = 0

/** Reads page by page, because a long ledger exceeds the result size limit. */
async function allEntries(ledger: ActorClient<Ledger>): Promise<ReadonlyArray<string>> {
  const entries: Array<string> = []
  for (;;) {
    const page = await ledger.entries(entries.length)
    if (page.length === 0) return entries
    entries.push(...page)
  }
}

/** Waits until the replicas report the same position and chain. */
export async function expectEqual(replicas: ReadonlyArray<ReplicaProcess>): Promise<void> {
  const states = async (): Promise<ReadonlyArray<string>> =>
    (await Promise.all(replicas.map((replica) => replica.status()))).map((status) =>
      status.map(({ applied, chain }) => `${applied} ${chain}`).join(),
    )
  await expect.poll(async () => new Set(await states()).size, { timeout: 60_000 }).toBe(1)
}
