import { randomUUID } from "node:crypto"
import { setTimeout as sleep } from "node:timers/promises"
import { pathToFileURL } from "node:url"
import { Random } from "@lockstep/testing"
import { type ActorClass, ActorError, type Client, connect } from "lockstep"
import { expect, it } from "vitest"
import { connectionOptionsOf } from "../../framework/cli/src/keys/operator.ts"
import { readManifest } from "../../framework/cli/src/manifest/read.ts"
import { Deployed } from "../../framework/cli/test/deployed.ts"
import { callAll } from "../bench/callers.ts"

const ACCOUNTS = Array.from({ length: 100 }, (_, i) => String(i))
const OPENING_BALANCE = 1000
const TRANSFERS = 100_000
const TRANSFERS_PER_SNAPSHOT = 50
const POLL = { timeout: 120_000, interval: 20 }

/** The processes that are killed together. The group cannot answer without two of its replicas. */
const FAULTS = [
  { replicas: ["r0"], killsLogLeader: false },
  { replicas: ["r1"], killsLogLeader: true },
  { replicas: ["r0", "r2"], killsLogLeader: false },
  { replicas: ["r2"], killsLogLeader: false },
  { replicas: ["r0", "r1", "r2"], killsLogLeader: true },
]

/** The payer checks its balance last, so that each overdraft has a deposit to roll back. */
const SOURCE = `import { ActorError, Command, Query, Replicated, stateMachine } from "lockstep"
export class Account {
  balance = ${OPENING_BALANCE}
  paid = 0
  transfer(to, amount, context) {
    context.call(Account, to).deposit(amount)
    this.balance -= amount
    this.paid++
    if (this.balance < 0) throw new ActorError("Overdrawn")
  }
  deposit(amount) { this.balance += amount }
  read() { return { ...this } }
  snapshot(keys, context) { return keys.map((key) => ({ key, ...context.call(Account, key).read() })) }
}
const transaction = "group"
const methods = { transfer: Command({ transaction }), deposit: Command(), read: Query(), snapshot: Query({ transaction }) }
for (const [name, decorate] of Object.entries(methods))
  decorate(Account.prototype, name, Object.getOwnPropertyDescriptor(Account.prototype, name))
Replicated({ name: "Account", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })(Account)
export const actors = [Account]
`

interface Account {
  transfer(to: string, amount: number): void
  snapshot(keys: ReadonlyArray<string>): Array<{ key: string; balance: number; paid: number }>
}

it("shows the same total in every snapshot of 100,000 transfers, while a signed group's processes are killed", async () => {
  await using deployed = new Deployed(SOURCE)
  await deployed.render()
  deployed.supervisor.start()
  await deployed.succeed("apply")
  expect((await deployed.survey()).signed).toBe(true)
  await using bank = await Bank.connect(deployed)

  const calls = TRANSFERS / FAULTS.length
  for (const fault of FAULTS) {
    const units = fault.replicas.map((name) => `replica-${name}`)
    const leader = await recovered(deployed)
    if (fault.killsLogLeader) units.push(`server-${leader}`)
    const strike = async () => {
      await Promise.all(units.map((unit) => deployed.supervisor.stop(unit, "SIGKILL")))
      // The processes stay down for 100 snapshots, or until the outage has left transfers without an outcome.
      const count = fault.replicas.length === 1 ? "overlapping" : "unknown"
      await expect.poll(() => bank.counts[count], POLL).toBeGreaterThan(bank.counts[count] + 100)
      deployed.supervisor.start(...units)
    }
    await callAll({ calls, open: 256 }, (index) =>
      Promise.all([
        bank.transfer(),
        index % TRANSFERS_PER_SNAPSHOT === 0 && bank.audit(),
        index === calls / 4 && strike(),
      ]),
    )
  }

  await recovered(deployed)
  expect(bank.counts.acknowledged).toBe(TRANSFERS)
  expect(bank.counts.refused).toBeGreaterThan(100)
  expect(bank.counts.overlapping).toBeGreaterThan((0.75 * TRANSFERS) / TRANSFERS_PER_SNAPSHOT)
  // A new client counts only the votes on the final state.
  await using auditor = await Bank.connect(deployed)
  const voters = async () => {
    expect(await auditor.snapshot()).toEqual(bank.expected)
    return auditor.replicasWith("matches")
  }
  await expect.poll(voters, POLL).toEqual(["r0", "r1", "r2"])
  expect([bank, auditor].flatMap((one) => one.replicasWith("dissents"))).toEqual([])
}, 900_000)

/** Waits until all replicas and all copies of the log are current. Returns the server that leads the log. */
async function recovered(deployed: Deployed) {
  let leader: string | undefined
  const countCurrent = async () => {
    const { replicas, logs } = await deployed.survey()
    const copies = logs.flatMap((log) => log.copies)
    leader = copies.find(({ isLeader }) => isLeader)?.server
    return {
      replicas: replicas.filter(({ live, caughtUp }) => live && caughtUp).length,
      copies: copies.filter(({ isCurrent }) => isCurrent).length,
      leader,
    }
  }
  await expect
    .poll(countCurrent, { ...POLL, interval: 250 })
    .toEqual({ replicas: 3, copies: 3, leader: expect.any(String) })
  return leader
}

/** The errors after which a call is repeated. */
const TRANSIENT = new Set(["NoQuorum", "OutcomeUnknown", "Overloaded", "SessionExpired"])

/** Several clients, and the books that their acknowledged transfers imply. */
class Bank implements AsyncDisposable {
  readonly expected = ACCOUNTS.map((key) => ({ key, balance: OPENING_BALANCE, paid: 0 }))
  /** `unknown` counts transfers without an outcome, and `overlapping` the snapshots during which transfers ended. */
  readonly counts = { started: 0, acknowledged: 0, refused: 0, unknown: 0, overlapping: 0 }
  readonly #clients: ReadonlyArray<Client>
  readonly #class: ActorClass<Account>
  readonly #random = new Random(1)

  static async connect({ project }: Deployed) {
    const { Account } = await import(pathToFileURL(project.path("actors.js")).href)
    const login = connectionOptionsOf(readManifest(project.path("lockstep.yaml")), "caller-shop")
    // The deadline is short, so that outages leave outcomes unknown.
    const options = { ...login, group: "bank", limits: { deadlineMs: 3000 } }
    return new Bank(await Promise.all([0, 1, 2].map(() => connect(options))), Account)
  }

  private constructor(clients: ReadonlyArray<Client>, actorClass: ActorClass<Account>) {
    this.#clients = clients
    this.#class = actorClass
  }

  /** Tries random transfers until one is covered. */
  async transfer(): Promise<void> {
    this.counts.started++
    for (;;) {
      const from = this.#random.pick(this.expected)
      const to = this.#random.pick(this.expected.filter((account) => account !== from))
      const [amount, idempotencyKey] = [this.#random.integer(1, 200), randomUUID()]
      try {
        await this.#repeat((client) =>
          client
            .actor(this.#class, from.key, { idempotencyKey })
            .transfer(to.key, amount)
            .catch((error) => {
              if (error.tookEffect === "unknown") this.counts.unknown++
              throw error
            }),
        )
      } catch (error) {
        if (!(error instanceof ActorError && error.code === "Overdrawn")) throw error
        this.counts.refused++
        continue
      }
      from.balance -= amount
      from.paid++
      to.balance += amount
      this.counts.acknowledged++
      return
    }
  }

  /** Checks that a snapshot has all the money, and every transfer that was acknowledged before it. */
  async audit() {
    const before = this.counts.acknowledged
    const accounts = await this.snapshot()
    const sumOf = (field: "balance" | "paid") => accounts.reduce((sum, account) => sum + account[field], 0)
    expect(sumOf("balance")).toBe(ACCOUNTS.length * OPENING_BALANCE)
    expect(sumOf("paid")).toBeGreaterThanOrEqual(before)
    expect(sumOf("paid")).toBeLessThanOrEqual(this.counts.started)
    if (this.counts.acknowledged > before) this.counts.overlapping++
  }

  snapshot() {
    return this.#repeat((client) => client.actor(this.#class, "auditor").snapshot(ACCOUNTS))
  }

  replicasWith(votes: "matches" | "dissents") {
    return [...new Set(this.#clients.flatMap(({ counts }) => [...counts[votes].keys()]))].toSorted()
  }

  async [Symbol.asyncDispose]() {
    await Promise.all(this.#clients.map((client) => client.close()))
  }

  /** Each attempt picks its own client, so only the idempotency key can prevent a second execution. */
  async #repeat<Result>(call: (client: Client) => Promise<Result>): Promise<Result> {
    for (; ; await sleep(50))
      try {
        return await call(this.#random.pick(this.#clients))
      } catch (error) {
        if (!(error instanceof Error && TRANSIENT.has(error.name))) throw error
      }
  }
}
