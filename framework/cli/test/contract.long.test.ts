import { execFile } from "node:child_process"
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { Command, host, Query, Replicated, stateMachine } from "lockstep"
import { createGroup } from "lockstep/admin"
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest"
import { REPLICAS, startClosed } from "./closed.ts"
import { LONG_POLL } from "./dev-project.ts"
import { Project } from "./program.ts"

const TSC = join(import.meta.dirname, "../../../node_modules/typescript/bin/tsc")

const ACTORS = `
import { type ActorContext, ActorError, Command, lastWriteWins, leaderless, multiMaster, primaryBackup, Query, Replicated, stateMachine, Workflow, type WorkflowContext } from "lockstep"
import { z } from "zod"

const Tree = z.object({ name: z.string(), get children() { return z.array(Tree).optional() } })

@Replicated({ name: "shop/Wallet", version: 1, messaging: true, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Wallet {
  balance = 0n
  @Command({ args: [z.bigint().positive(), z.string().trim().optional()], returns: z.object({ balance: z.bigint() }) })
  deposit(amount: bigint, note: string | undefined, context: ActorContext) {
    if (amount > 100n) throw new ActorError("TooMuch", { limit: 100n })
    context.emit(note)
    return { balance: (this.balance += amount) }
  }
  @Query({ args: [Tree, z.map(z.enum(["a", "b"]), z.date())], returns: Tree })
  echo(tree: z.infer<typeof Tree>, _dates: Map<"a" | "b", Date>) { return tree }
  @Workflow({ args: [z.bigint()], returns: z.bigint() })
  *save(amount: bigint, context: WorkflowContext) { return (yield* context.actor(Wallet, context.key).deposit(amount, "saved")).balance }
}
class Text {
  text = ""
  @Command() set(text: string): void { this.text = text }
  @Query() get(): string { return this.text }
}
@Replicated({ name: "Till", version: 1, group: "tills", mode: primaryBackup({ replication: "synchronous" }) })
class Till extends Text {}
@Replicated({ name: "Profile", version: 1, mode: multiMaster({ conflicts: lastWriteWins() }) })
class Profile extends Text {}
@Replicated({ name: "Score", version: 1, mode: leaderless({ n: 3, r: 1, w: 2, conflicts: lastWriteWins() }) })
class Score extends Text {}
export const actors = [Wallet, Till, Profile, Score]
`

const CALLER = `
import { connect, type Steps, type WorkflowContext } from "lockstep"
import { Profile, Score, Till, Wallet } from "./shop.ts"

const client = await connect({ servers: process.argv[2] ?? "" })
const events = client.events(Wallet, { key: "typed" })
await events.started
const wallet = client.actor(Wallet, "typed")
const balance: bigint = (await wallet.deposit(5n, " padded ")).balance
const tree = await wallet.echo({ name: "a", children: [{ name: "b" }] }, new Map([["a", new Date()]]))
const actors = [client.actor(Till, "typed", { reads: { maxStalenessMs: 10 } }), client.actor(Profile, "typed"), client.actor(Score, "typed", { r: 3 })]
const texts: Array<string> = []
for (const actor of actors) texts.push(await actor.set("x").then(() => actor.get()))
for await (const { event } of events) if (texts.push(String(event))) break
for await (const key of client.keys(Score)) texts.push(key)
const saved: bigint = await (await wallet.save(2n)).result()
console.log(balance, saved, tree.children?.[0]?.name, texts.join())
await client.close()

export function* parent(context: WorkflowContext): Steps<bigint> {
  return yield* context.actor(Wallet, "child").save(1n)
}

export function mistakes(): void {
  // @ts-expect-error a number is no bigint
  void wallet.deposit(5)
  // @ts-expect-error the amount is missing
  void wallet.deposit()
  // @ts-expect-error there is no such method
  void wallet.withdraw(5n)
  // @ts-expect-error a nested name is no string
  void wallet.echo({ name: "a", children: [{ name: 1 }] }, new Map())
  // @ts-expect-error the result is no number
  void wallet.deposit(1n).then((result): number => result.balance)
  // @ts-expect-error the compiler's metadata says string
  void client.actor(Till, "a").set(1)
  // @ts-expect-error these quorums do not overlap
  client.actor(Score, "a", { reads: "linearizable" })
  // @ts-expect-error a state machine has no read quorum
  client.actor(Wallet, "a", { r: 1 })
}
`

function node(project: Project, ...args: ReadonlyArray<string>): Promise<string> {
  return new Promise((resolve) => {
    execFile(process.execPath, args, { cwd: project.folder }, (error, out, err) =>
      resolve(`${out}${err}${error?.code ?? ""}`),
    )
  })
}

describe("under lockstep dev", () => {
  const project = new Project({ "actors.ts": ACTORS })
  let dev: ReturnType<Project["start"]>

  beforeAll(async () => {
    dev = project.start("dev", "actors.ts")
    await vi.waitFor(() => expect(dev.output.stderr).toContain("Ready in"), LONG_POLL)
  })
  afterAll(async () => {
    dev.child.kill()
    await dev.ended
    project[Symbol.dispose]()
  })

  it("contract writes a module that compiles, refuses wrong calls, and calls all four modes", async () => {
    const [running, read] = await Promise.all([
      project.run("contract", "-o", "out/shop.ts"),
      project.run("contract", "actors.ts"),
    ])
    expect(running).toMatchObject({
      code: 0,
      stderr: "Wrote out/shop.ts with Profile, Score, Till, shop/Wallet.\n",
    })
    expect(readFileSync(project.path("out/shop.ts"), "utf8")).toBe(read.stdout)
    const compilerOptions = {
      strict: true,
      noEmit: true,
      module: "nodenext",
      target: "esnext",
      types: ["node"],
      skipLibCheck: true,
      allowImportingTsExtensions: true,
    }
    using other = new Project({
      "shop.ts": read.stdout,
      "caller.ts": CALLER,
      "tsconfig.json": JSON.stringify({ compilerOptions }),
    })
    expect(await node(other, TSC)).toBe("")
    expect(await node(other, "caller.ts", /nats:\S+/.exec(dev.output.stdout)?.[0] ?? "")).toBe(
      "5n 7n b x,x,x,padded,typed\n",
    )
  })

  it("contract writes JSON for some classes, and overwrites no other file", async () => {
    const { classes } = JSON.parse((await project.run("contract", "--json", "--class", "Till")).stdout)
    expect(classes).toMatchObject([
      { name: "Till", group: "tills", methods: [{ name: "set" }, { name: "get" }] },
    ])
    expect(await project.run("contract", "-o", "actors.ts")).toMatchObject({ code: 3 })
    expect(readFileSync(project.path("actors.ts"), "utf8")).toBe(ACTORS)
  })

  it("call prints results and errors, as text or JSON", async () => {
    const deposit = (...args: ReadonlyArray<string>) =>
      project.run("call", "Wallet", "ada", "deposit", ...args)
    expect(await deposit("5", "--idempotency-key", "1")).toEqual({
      code: 0,
      stdout: "{ balance: 5n }\n",
      stderr: expect.stringMatching(/^Using lockstep dev at \S+\n$/),
    })
    const [again, wrong, thrown] = await Promise.all([
      deposit("--args", '{"amount":{"$bigint":"5"}}', "--idempotency-key", "1", "--json"),
      deposit("-5"),
      deposit("500", "--json"),
    ])
    expect(JSON.parse(again.stdout)).toEqual({
      result: { balance: { $bigint: "5" } },
      session: expect.stringMatching(/^[\w-]+$/),
    })
    expect(wrong).toMatchObject({
      code: 2,
      stderr: expect.stringMatching(/must be > 0.*\nNext: .* deposit\(amount: bigint, note\?: string\)/),
    })
    expect(thrown).toMatchObject({
      code: 1,
      stderr: expect.stringContaining("threw TooMuch { limit: 100n }"),
    })
    expect(JSON.parse(thrown.stdout).error).toMatchObject({
      code: "TooMuch",
      data: { limit: { $bigint: "100" } },
      tookEffect: "no",
    })
  })

  it("call prints the id of a run, and with --wait its result or error", async () => {
    const call = (...args: ReadonlyArray<string>) => project.run("call", "Wallet", ...args)
    const [started, waited, failed, wrong] = await Promise.all([
      call("a", "save", "1"),
      call("b", "save", "2", "--wait"),
      call("c", "save", "500", "--wait", "--json"),
      call("d", "deposit", "1", "--wait"),
    ])
    expect([started, waited, failed, wrong]).toMatchObject([
      { code: 0, stdout: expect.stringMatching(/^run_[\w-]+\n$/) },
      { code: 0, stdout: "2n\n", stderr: expect.stringContaining("Waiting for run_") },
      { code: 1, stderr: expect.stringContaining("the run ended with TooMuch { limit: 100n }") },
      { code: 2, stderr: expect.stringContaining("is not a workflow. Nothing was sent") },
    ])
    expect(JSON.parse(failed.stdout)).toMatchObject({
      error: { code: "TooMuch" },
      run: expect.stringMatching(/^run_/),
    })
  })

  it("actors lists classes and keys, and neither command prints a control character", async () => {
    const odd = "odd\u001B[2J\u202E"
    await project.run("call", "Till", odd, "set", odd)
    const [classes, keys, text] = await Promise.all([
      project.run("actors"),
      project.run("actors", "Till", "--prefix", "odd"),
      project.run("call", "Till", odd, "get"),
    ])
    expect(classes.stdout).toContain(
      "Till  (primary-backup, group tills, version 1)\n  command  set(text: string): unknown\n",
    )
    expect(classes.stdout).toContain("  workflow  save(amount: bigint): bigint\n")
    expect([keys.stdout, text.stdout]).toEqual(['"odd\\u001b[2J\\u202e"\n', "'odd\\x1B[2J\\u202e'\n"])
  })
})

it("in a signed group, the operator's key describes, a caller's key calls, and only a named manifest is called", async () => {
  @Replicated({ name: "Vault", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
  class Vault {
    count = 0

    @Command({ allow: ["office"] })
    open(): number {
      return ++this.count
    }

    @Query()
    opened(): number {
      return this.count
    }
  }
  await using stack = new AsyncDisposableStack()
  const { as, project } = stack.use(await startClosed())
  const log = { copies: 1, maxBytes: 2 ** 30, maxEntryBytes: 2 ** 20 } as const
  await createGroup({ ...as("operator"), replicas: REPLICAS, log, environment: "development", signed: true })
  for (const replica of REPLICAS)
    stack.use(await host({ ...as(`replica-${replica}`), replica, actors: [Vault] }))
  const open = (...flags: ReadonlyArray<string>) => project.run("call", "Vault", "a", "open", ...flags)
  const login = ["--servers", as("operator").servers.join(), "--ca-file", "ca.pem", "--key-file"]
  const results = await Promise.all([
    project.run("actors"),
    open("--caller", "office"),
    open("-f", "lockstep.yaml"),
    open("-f", "lockstep.yaml", "--caller", "shop"),
    open(...login, "keys/operator.key"),
    open(...login, "keys/caller-office.key"),
  ])
  expect(results).toMatchObject([
    { code: 0, stdout: expect.stringContaining("open(): number  (only for office)") },
    { code: 2, stderr: expect.stringContaining("pass --manifest lockstep.yaml") },
    { code: 2, stderr: expect.stringContaining("pass --caller with one of shop, office") },
    { code: 3, stderr: expect.stringContaining('caller "shop" is not in') },
    { code: 3, stderr: expect.stringContaining("the operator's key cannot call") },
    { code: 0, stdout: "1\n" },
  ])
  expect(
    (await project.run("actors", "Vault", "-f", "lockstep.yaml", "--caller", "shop", "--json")).stdout,
  ).toBe('["a"]\n')
})
