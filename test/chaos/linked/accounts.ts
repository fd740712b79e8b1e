import { setTimeout as sleep } from "node:timers/promises"
import { pathToFileURL } from "node:url"
import { type ActorClass, type Client, connect, NotEnoughReplicas, OutcomeUnknown } from "lockstep"
import { connectionOptionsOf } from "../../../framework/cli/src/keys/operator.ts"
import { readManifest } from "../../../framework/cli/src/manifest/read.ts"
import type { Project } from "../../../framework/cli/test/program.ts"

const VOTING = 'stateMachine({ faults: 1, faultModel: "byzantine" })'

/** Each group has one class of accounts, which has the group's name. */
const MODES = { east: VOTING, west: VOTING, vault: 'primaryBackup({ replication: "synchronous" })' }

/** The faulty replica of each voting group. */
export const LIARS: Readonly<Record<string, string>> = { east: "r0", west: "r1" }

export const OPENING_BALANCE = 1000

/**
 * Returns the source of `actors.js`. A sender numbers its transfers to each receiver, which counts those that arrive
 * out of turn. A liar that starts while `liesFile` exists sends more than it debits, and returns wrong balances.
 */
export function accountsSource({
  liesFile,
  build = 1,
  sent = "amount",
  messaging = true,
}: {
  readonly liesFile: string
  readonly build?: number
  readonly sent?: string
  readonly messaging?: boolean
}): string {
  return `import { existsSync } from "node:fs"
import { Command, primaryBackup, Query, Replicated, stateMachine } from "lockstep"
export const BUILD = ${build}
const classes = {}
function account(group, mode, liar) {
  const lie = liar !== undefined && process.env.LOCKSTEP_REPLICA === liar && existsSync(${JSON.stringify(liesFile)}) ? 100 : 0
  class Account {
    balance = ${OPENING_BALANCE}
    sent = {}
    received = {}
    outOfTurn = 0
    transfer(to, amount, context) {
      const [toGroup, key] = to.split("/")
      this.balance -= amount
      this.sent[to] = (this.sent[to] ?? 0) + 1
      context.send(classes[toGroup], key).credit(${sent} + lie, group + "/" + context.key, this.sent[to])
      return this.balance + lie
    }
    credit(amount, from, number) {
      if (number !== (this.received[from] ?? 0) + 1) this.outOfTurn++
      this.received[from] = number
      this.balance += amount
    }
    read() { return { ...this } }
    build() { return BUILD }
  }
  for (const [name, decorate] of [["transfer", Command()], ["credit", Command()], ["read", Query()], ["build", Query()]])
    decorate(Account.prototype, name, Object.getOwnPropertyDescriptor(Account.prototype, name))
  Replicated({ name: group, version: 1, group, mode, messaging: ${messaging} })(Account)
  return (classes[group] = Account)
}
export const actors = [${Object.entries(MODES)
    .map(([group, mode]) => `account("${group}", ${mode}, ${JSON.stringify(LIARS[group])})`)
    .join(", ")}]
`
}

interface AccountState {
  readonly balance: number
  readonly sent: Readonly<Record<string, number>>
  readonly received: Readonly<Record<string, number>>
  readonly outOfTurn: number
}

interface Account {
  build(): number
  transfer(to: string, amount: number): number
  read(): AccountState
}

/** The accounts, as `<group>/<key>`. Those of `west` are in different partitions. */
export const ACCOUNTS = ["east/ada", "west/ada", "west/cy", "vault/ada"]

/** Each sender with its receivers. `west` and `vault` are not linked. */
const RECEIVERS = new Map([
  ["east/ada", ["west/ada", "vault/ada", "west/cy"]],
  ["west/ada", ["east/ada", "west/cy"]],
  ["west/cy", ["east/ada", "west/ada"]],
  ["vault/ada", ["east/ada"]],
])

/** A caller of all accounts. */
export class Teller implements AsyncDisposable {
  /** The number of acknowledged transfers, by `<sender> <receiver>`. */
  readonly acknowledged = new Map<string, number>()
  readonly #client: Client
  readonly #classes: ReadonlyArray<ActorClass & (new () => Account)>

  static async connect(project: Project): Promise<Teller> {
    const { actors } = await import(pathToFileURL(project.path("old/actors.js")).href)
    const login = connectionOptionsOf(readManifest(project.path("lockstep.yaml")), "caller-shop")
    return new Teller(await connect({ ...login, group: "bank", limits: { deadlineMs: 240_000 } }), actors)
  }

  private constructor(client: Client, classes: ReadonlyArray<ActorClass & (new () => Account)>) {
    this.#client = client
    this.#classes = classes
  }

  /** The replicas whose votes have differed from the decided ones. */
  get dissenters(): ReadonlyArray<string> {
    return [...this.#client.counts.dissents.keys()]
  }

  /** The lowest number of acknowledged transfers between any sender and one of its receivers. */
  get rounds(): number {
    const pairs = [...RECEIVERS].flatMap(([from, all]) => all.map((to) => `${from} ${to}`))
    return Math.min(...pairs.map((pair) => this.acknowledged.get(pair) ?? 0))
  }

  async transfer(from: string, to: string, amount = 1): Promise<void> {
    await this.#settle(() => this.#account(from).transfer(to, amount))
    this.acknowledged.set(`${from} ${to}`, (this.acknowledged.get(`${from} ${to}`) ?? 0) + 1)
  }

  /** Transfers money between all accounts until `work` has ended. Rejects if a transfer has failed. */
  async during<Result>(work: () => Promise<Result>, { pauseMs = 250 } = {}): Promise<Result> {
    const ended = new AbortController()
    const loops = Array.from(RECEIVERS, async ([from, receivers]) => {
      for (let round = 0; !ended.signal.aborted; round++, await sleep(pauseMs))
        await Promise.all(receivers.map((to) => this.transfer(from, to, 1 + (round % 7))))
    })
    const [result] = await Promise.all([work().finally(() => ended.abort()), ...loops])
    return result
  }

  builds(): Promise<ReadonlyArray<number>> {
    return Promise.all(ACCOUNTS.map((name) => this.#account(name).build()))
  }

  /** Reads all accounts, and sums up what does not match. */
  async audit() {
    const states = new Map(
      await Promise.all(ACCOUNTS.map(async (name) => [name, await this.#account(name).read()] as const)),
    )
    const all = [...states.values()]
    const pairs = [...states].flatMap(([from, { sent }]) =>
      Object.entries(sent).map(([to, count]) => ({ from, to, count })),
    )
    return {
      money: all.reduce((sum, { balance }) => sum + balance, 0),
      outOfTurn: all.reduce((sum, { outOfTurn }) => sum + outOfTurn, 0),
      undelivered: pairs.filter(({ from, to, count }) => states.get(to)?.received[from] !== count),
      sent: new Map(pairs.map(({ from, to, count }) => [`${from} ${to}`, count])),
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#client.close()
  }

  /**
   * A call to a primary that is killed has an unknown outcome. A retry executes it at most once. A call is refused, and
   * not executed, if a replica is killed while the one before is still starting.
   */
  #settle(call: () => Promise<unknown>): Promise<unknown> {
    return call().catch((error: unknown) => {
      if (error instanceof NotEnoughReplicas) return this.#settle(call)
      if (!(error instanceof OutcomeUnknown)) throw error
      return this.#settle(() => this.#client.retry(error))
    })
  }

  #account(name: string) {
    const [group = "", key = ""] = name.split("/")
    const actorClass = this.#classes[Object.keys(MODES).indexOf(group)]
    if (actorClass === undefined) throw new Error(`no class hosts ${name}`)
    return this.#client.actor(actorClass, key)
  }
}
