import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import { expect } from "vitest"
import type { Bank } from "./bank.ts"

/** Cents by account, such as `"Till/ada"`. */
export type Balances = Readonly<Record<string, number>>

/** The calls of one period of time. */
export interface Period {
  /** The duration and the start of each class's longest call, for comparison with the logs. */
  readonly summary: string
  readonly failures: ReadonlyArray<string>
}

/** A process that deposits one cent after another into two accounts of each class, and checks every result. */
export class Load implements Disposable {
  /** The balances before the first deposit. */
  initial: Balances = {}
  readonly #caller: ChildProcess

  /** `prefix` is a command that runs its arguments where the servers can be reached. */
  static async start(
    bank: Bank,
    servers: ReadonlyArray<string>,
    prefix: ReadonlyArray<string>,
  ): Promise<Load> {
    const options = { servers, group: "bank", keyFile: "keys/caller-shop.key", tls: { caFile: "ca.pem" } }
    const [program, ...args] = [...prefix, process.execPath, "caller/caller.mjs", JSON.stringify(options)]
    const load = new Load(spawn(program, args, { cwd: bank.folder, stdio: ["ignore", 1, 2, "ipc"] }))
    load.initial = await load.#reply()
    return load
  }

  private constructor(caller: ChildProcess) {
    this.#caller = caller
  }

  /** Returns the balances that the acknowledged deposits add up to. */
  acknowledged(): Promise<Balances> {
    return this.#request("acknowledged")
  }

  /** Returns the distinct `note`s of the code that answers. */
  async notes(): Promise<ReadonlyArray<string>> {
    return [...new Set(Object.values(await this.#request<Record<string, string>>("notes")))]
  }

  /** Returns the setting and the secret that the primary has. */
  mail(): Promise<string> {
    return this.#request("mail")
  }

  /** Takes the fee from each of these accounts. */
  async charge(keys: ReadonlyArray<string>): Promise<void> {
    await this.#request("charge", keys)
  }

  /** Waits until every account has taken ten more deposits. */
  async progress(): Promise<void> {
    const before = await this.acknowledged()
    const stalled = async () =>
      Object.entries(await this.acknowledged()).filter(([name, cents]) => cents < (before[name] ?? 0) + 10)
    await expect.poll(stalled, { timeout: 90_000, interval: 200 }).toEqual([])
  }

  /** Returns the longest deposit and the failed attempts since the previous call of this method. */
  async period(): Promise<Period> {
    await this.progress()
    const { longest, failures } = await this.#request<
      Pick<Period, "failures"> & { longest: Record<string, { ms: number; began: string }> }
    >("period")
    const calls = Object.entries(longest)
    return {
      summary: calls.map(([type, { ms, began }]) => `${type} ${ms} ms, from ${began}`).join("; "),
      failures,
    }
  }

  /** Stops depositing, asserts that each deposit was booked exactly once, and returns the balances. */
  async stop(): Promise<Balances> {
    const { acknowledged, balances, wrong } = await this.#request<
      Record<"acknowledged" | "balances", Balances> & { wrong: Array<string> }
    >("stop")
    this[Symbol.dispose]()
    expect(wrong).toEqual([])
    expect(balances).toEqual(acknowledged)
    return balances
  }

  [Symbol.dispose](): void {
    this.#caller.kill("SIGKILL")
  }

  #request<Reply>(request: string, argument?: unknown): Promise<Reply> {
    this.#caller.send([request, argument])
    return this.#reply()
  }

  async #reply<Reply>(): Promise<Reply> {
    const replied = new AbortController()
    const exited = once(this.#caller, "exit", replied).then(([code]) => {
      throw new Error(`The caller exited with code ${code}.`)
    })
    const [reply] = await Promise.race([once(this.#caller, "message"), exited]).finally(() => replied.abort())
    return reply
  }
}
