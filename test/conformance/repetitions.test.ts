import {
  type ActorClass,
  ActorTable,
  defineActor,
  defineActors,
  Executor,
  Quarantine,
  unexecutedOutcome,
  withIdempotencyKey,
} from "@lockstep/actor"
import {
  type Batch,
  bytesOf,
  CLIENT_CAPABILITY_MARKS,
  ClientId,
  decodeOutcomes,
  encode,
  type Outcome,
  Ownership,
  Partition,
  partitionOf,
  type RefusalReason,
  SEMANTICS_VERSION,
  SessionId,
  SessionTable,
  sliceOf,
} from "@lockstep/core"
import { ExecutionGate, type ReplicationMode } from "@lockstep/replication"
import { Command, type LockstepError, primaryBackup, Replicated, stateMachine, valueClass } from "lockstep"
import { describe, expect, it } from "vitest"
import { z } from "zod"
import { BatchExecutor } from "../../framework/replication/src/modes/state-machine/batch-executor.ts"
import { PendingCall } from "../../framework/runtime/src/client/pending-call.ts"

/** The changes between a payment and its repetition. */
interface Change {
  /** The new build of the class. */
  readonly build?: BuildOptions
  readonly limit?: "rate" | "backlog" | "results"
  readonly stuck?: "quarantine" | "skip"
  readonly isMoved?: true
}

interface BuildOptions {
  readonly name?: string
  readonly migration?: "works" | "throws"
  readonly allow?: ReadonlyArray<string>
  readonly eurosMax?: number
  readonly lacksMethod?: true
  /** The method's new result. */
  readonly returns?: () => unknown
}

/** Each row has the changes under which a new command gets that refusal, or says why a repetition cannot get it. */
const REFUSALS: Readonly<Record<RefusalReason, ReadonlyArray<Change> | string>> = {
  Throttled: [
    { limit: "rate" },
    { limit: "rate", build: { migration: "throws" } },
    { limit: "rate", stuck: "quarantine" },
  ],
  Stuck: [{ stuck: "quarantine" }, { stuck: "skip" }, { stuck: "quarantine", build: { migration: "works" } }],
  Backlogged: [{ limit: "backlog" }],
  StateUnsupported: [{ build: { migration: "throws" } }],
  InvalidArgument: [{ build: { eurosMax: 10 } }],
  ResultUnsupported: [{ build: { returns: () => () => undefined } }],
  ResultTooLarge: [{ build: { returns: () => "x".repeat(2 ** 21) } }],
  Forbidden: [{ build: { allow: ["office"] } }, { build: { allow: ["office"] }, limit: "rate" }],
  UnknownActor: [{ build: { name: "Purse" } }],
  UnknownMethod: [{ build: { lacksMethod: true } }],
  Moved: [{ isMoved: true }, { isMoved: true, limit: "rate" }],
  Postponed: [{ limit: "results" }],
  Nondeterminism: "like ResultTooLarge, it needs a run of the method",
  AsyncCommand: "like ResultTooLarge, it needs a run of the method",
  QueryChangedState: "a query has no idempotency key",
  SessionExpired: "its error says that the effect is unknown",
  NumberReused: "its error says that the effect is unknown",
}
/** The results of a repetition that does not get the stored outcome. */
const UNANSWERED: Readonly<Record<string, object | undefined>> = {
  Forbidden: { tookEffect: "unknown" },
  UnknownActor: { tookEffect: "unknown" },
  UnknownMethod: { tookEffect: "unknown" },
  // The client sends these calls again.
  Moved: { reason: "Moved" },
  Postponed: { reason: "Postponed" },
}

const CLIENT = ClientId(`shop--${CLIENT_CAPABILITY_MARKS}_0`)
const ADA = { type: "Wallet", key: "ada" }
const PAY = { ...ADA, member: "pay" }
const NOW_MS = 1_700_000_000_000
const RATE = { perSecond: 1, burst: 1, partitions: 1 }
const PAID = { _tag: "Returned", value: 70 }

/** The user code that has run. */
const ran: Array<string> = []

class Note {
  text = "rent"
}
const note = valueClass(Note, {
  name: "Note",
  encode: ({ text }) => text,
  decode: (text) => (ran.push("value class"), Object.assign(new Note(), { text })),
})

function walletOf(mode: ReplicationMode, options: BuildOptions = {}): ActorClass {
  const { name = "Wallet", migration, allow, eurosMax = 100, lacksMethod, returns } = options
  const migrate = (fields: { euros: number }) => {
    ran.push("migration")
    if (migration === "throws") throw new TypeError("broken")
    return fields
  }
  const version = migration === undefined ? { version: 1 } : { version: 2, migrations: { 1: migrate } }
  const euros = z.int().refine((value) => ran.push("schema") > 0 && value <= eurosMax)
  @Replicated({ name, mode, values: [note], ...version })
  class Wallet {
    euros = (ran.push("constructor"), 100)

    @(lacksMethod ? () => undefined : Command({ args: [euros, z.instanceof(Note)], ...(allow && { allow }) }))
    pay(price: number, _note: Note): unknown {
      ran.push("method")
      this.euros -= price
      return returns?.() ?? this.euros
    }

    @Command()
    other(): void {}
  }
  return Wallet
}

/** Executes one call on a stored row, as a replica of one mode does. */
type Replica = (
  actorClass: ActorClass,
  call: { readonly args: Buffer; readonly row?: Uint8Array | undefined; readonly semantics?: number },
  change: Change,
) => { readonly outcome: Outcome | undefined; readonly row: Uint8Array | undefined }

function ownershipOf({ isMoved }: Change): Ownership | undefined {
  const split = { partitions: 2, hasSplit: true, storesForeignActors: true }
  return isMoved && Ownership.of(Partition(1 - partitionOf(ADA, split)), split)
}

const voter: Replica = (actorClass, { args, row, semantics = SEMANTICS_VERSION }, change) => {
  const actors = new ActorTable({
    definitions: defineActors([actorClass]),
    determinism: "guarded",
    callers: "named",
  })
  if (row !== undefined) actors.restore({ ...ADA, bytes: row })
  const [gate, sessions] = [new ExecutionGate(), new SessionTable()]
  const past = { seq: 2, timeNs: BigInt(NOW_MS) * 1_000_000n, chain: "" }
  if (change.stuck === "quarantine") gate.quarantine.strike(PAY, NOW_MS)
  if (change.stuck === "skip") gate.expect([{ seq: past.seq, index: 0 }])
  gate.beginEntry(past, undefined)
  sessions.open(SessionId(1), CLIENT)
  if (change.limit === "results") sessions.outcomeCapacityBytes = () => 0
  const full = { overloadOf: () => "full", recurringTimersOf: () => [], runs: { hasOpen: () => false } }
  const outbox = change.limit === "backlog" ? full : undefined
  const parts = {
    log: "log",
    past,
    actors,
    sessions,
    gate,
    outbox,
    split: { ownership: ownershipOf(change) },
  }
  const executor = new BatchExecutor({ ...parts, secret: {}, budget: { allows: () => true } } as never) // the stubs have the members that a batch uses
  if (change.limit === "rate") {
    executor.limiter.set({ partitions: 1, limits: [{ caller: "shop", ...RATE }] }, NOW_MS)
    executor.limiter.budgetOfClient(CLIENT)?.bucket.take(NOW_MS)
  }
  const commands = [{ method: 0, key: ADA.key, ...sliceOf(args) }]
  const batch = { client: CLIENT, session: 1, number: 0, settledBelow: 0, methods: [PAY], commands }
  const result = executor.execute(batch as unknown as Batch, false, semantics) // it has no traces
  const next = actors.read(ADA.type, ADA.key)
  return {
    outcome: result && decodeOutcomes(result.outcomes, 1)[0],
    row: next instanceof Uint8Array ? next : undefined,
  }
}

const primary: Replica = (actorClass, { args, row }, change) => {
  const quarantine = new Quarantine()
  if (change.stuck !== undefined) quarantine.strike(PAY, NOW_MS)
  const executor = new Executor({
    definitions: defineActors([actorClass]),
    callers: "named",
    clock: () => NOW_MS,
    random: () => 0.5,
    uuid: () => "",
    onUncaught: () => undefined,
    throttle: () => (change.limit === "rate" ? RATE : undefined),
    gate: { admit: (type, key, member) => quarantine.refusalOf({ type, key, member }, NOW_MS) },
  })
  let result: ReturnType<Replica> = { outcome: undefined, row }
  executor.run(
    {
      token: 0,
      client: CLIENT,
      session: 1,
      number: 0,
      kind: "command",
      actors: [{ ...ADA, id: "ada", row }],
      commands: [{ actor: 0, member: "pay", args, trace: undefined }],
      room: change.limit === "results" ? 0 : 2 ** 24,
      overloads: new Map(change.limit === "backlog" ? [["Wallet", "full"]] : []),
      ownership: ownershipOf(change),
    },
    ({ outcomes, rows }) => (result = { outcome: decodeOutcomes(outcomes, 1)[0], row: rows[0] ?? row }),
  )
  return result
}

describe.each([
  ["stateMachine", stateMachine({ faults: 1, faultModel: "crash" }), voter],
  ["primaryBackup", primaryBackup({ replication: "synchronous" }), primary],
] as const)("the repetition of an executed command with %s", (_name, mode, replica) => {
  const definition = defineActor(walletOf(mode))
  const member = definition.members.get("pay") ?? expect.unreachable()
  const sent = sliceOf(encode([30, new Note()], "call", member.form))
  const argsOf = (key: string) => Buffer.from(bytesOf(withIdempotencyKey(member, sent, key)))
  const { outcome: first, row } = replica(walletOf(mode), { args: argsOf("order-17") }, {})
  const call = (key: string, change: Change) => {
    const actorClass = walletOf(mode, change.build)
    defineActor(actorClass)
    ran.length = 0
    return replica(actorClass, { args: argsOf(key), row }, change)
  }
  const errorOf = (outcome: Outcome | undefined): LockstepError | undefined => {
    let error: unknown
    const caller = { resolve: () => undefined, reject: (cause: unknown) => void (error = cause) }
    const request = [{ definition, member, key: ADA.key }, sliceOf(argsOf("order-17")), undefined] as const
    new PendingCall(request, caller, {} as never).settle(outcome ?? expect.unreachable()) // it is not traced
    return error as LockstepError | undefined // every refusal is one
  }
  const rows = Object.entries(REFUSALS).flatMap(([reason, changes]) =>
    typeof changes === "string" ? [] : changes.map((change) => [reason, change] as const),
  )

  it.each(rows)("is not told that it took no effect, where a new command gets %s: %j", (reason, change) => {
    expect([first, call("order-18", change).outcome]).toMatchObject([PAID, { _tag: "Refused", reason }])
    const again = call("order-17", change)
    expect(ran).not.toContain("method")
    const told = { ...again.outcome, tookEffect: errorOf(again.outcome)?.tookEffect }
    expect([told, again.row]).toMatchObject([UNANSWERED[reason] ?? PAID, row])
  })

  it("is not told that it took no effect if a split interrupts its batch", () => {
    const [outcome] = decodeOutcomes(unexecutedOutcome("Interrupted", ""), 1)
    expect(errorOf(outcome)).toMatchObject({ code: "Interrupted", tookEffect: "unknown" })
  })

  it("runs no user code in a quarantine", () => {
    const { outcome } = call("order-17", { stuck: "quarantine", build: { migration: "works" } })
    expect([outcome, ran]).toEqual([PAID, []])
  })

  it("is refused in a quarantine if its arguments differ", () => {
    const other = withIdempotencyKey(
      member,
      sliceOf(encode([31, new Note()], "call", member.form)),
      "order-17",
    )
    const { outcome } = replica(
      walletOf(mode),
      { args: Buffer.from(bytesOf(other)), row },
      { stuck: "quarantine" },
    )
    expect(outcome).toMatchObject({ detail: expect.stringContaining("was used for another call") })
    expect(errorOf(outcome)).toMatchObject({
      tookEffect: "unknown",
      message: expect.stringMatching(/arguments\. Check what that call has done.*may have taken effect/),
    })
  })
})

describe("a class of Lockstep 0.2.0", () => {
  @Replicated({ name: "Wallet", version: 1, mode: stateMachine({ faults: 1, faultModel: "crash" }) })
  class Wallet {
    euros = 100

    @Command()
    pay(price: number): number {
      return (this.euros -= price)
    }
  }
  const args = encode({ args: [30], key: "order-17" })
  const { row } = voter(Wallet, { args, semantics: 4 }, {})

  it.each([
    ["Stuck", { stuck: "quarantine" }],
    ["Throttled", { limit: "rate" }],
  ] as const)(
    "refuses a repetition with %s under rules 4, and answers it from the same row under rules 5",
    (reason, change) => {
      expect(voter(Wallet, { args, row, semantics: 4 }, change).outcome).toMatchObject({ reason })
      expect(voter(Wallet, { args, row }, change).outcome).toEqual(PAID)
    },
  )
})
