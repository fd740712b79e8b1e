import {
  type ActorContext,
  ActorTable,
  type CallerIdentityMode,
  Command,
  defineActors,
  Executor,
  idempotencyKeysOf,
  isDeletedRow,
  type OperatorCall,
  type ReadState,
  Replicated,
  rescueCallsOf,
  rescuedRowOf,
  STATE_METHOD,
  withIdempotencyKey,
} from "@lockstep/actor"
import {
  bytesOf,
  ByteWriter,
  decodeOutcomes,
  decodeState,
  encode,
  encodeState,
  sliceOf,
  LEGACY_FORM,
  OpaqueValue,
} from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { mode } from "./stage.ts"

const migrations = { 1: ({ cents }: { cents: number }) => ({ balance: cents.valueOf() / 100, owner: "" }) }

@Replicated({ name: "Account", version: 2, mode, migrations, onError: "rollback" })
class Account {
  balance = 7
  owner = "nobody"

  @Command()
  add(amount: number): number {
    if ((this.balance += amount) < 0) throw new RangeError("overdrawn")
    return this.balance
  }

  @Command()
  close(context: ActorContext): void {
    context.delete()
  }
}

const definitions = defineActors([Account])
const [OPERATOR, SHOP] = ["_operator--rqhmv_0", "shop--rqhmv_0"]
const name = { type: "Account", key: "ada" }

/** Hosts one actor, which starts from `row`. The result returns a call's encoded outcome. */
type Host = (
  callers: CallerIdentityMode,
  row?: Uint8Array,
) => (client: string, member: string, args: Buffer) => Uint8Array

const tableOf =
  (determinism: "guarded" | "checked"): Host =>
  (callers, bytes) => {
    const table = new ActorTable({ definitions, determinism, callers })
    if (bytes !== undefined) table.restore({ ...name, bytes })
    return (caller, member, args) => {
      const [target, writer] = [table.find("Account", member), new ByteWriter()]
      if (typeof target === "string") throw new Error(target)
      const position = { log: "log", seq: 1, index: 0, nowMs: 1, caller, session: 1, number: 1 }
      table.execute(writer, target, { key: "ada", ...sliceOf(args) }, position)
      return writer.take()
    }
  }

const primary: Host = (callers, stored) => {
  const executor = new Executor({
    definitions,
    callers,
    clock: () => 1,
    random: () => 0,
    uuid: () => "",
    onUncaught() {},
  })
  let row = stored
  return (client, member, args) => {
    let outcome: Uint8Array = new Uint8Array()
    const batch = { token: 1, kind: "command", client, session: 1, number: 1, room: Infinity } as const
    executor.run(
      {
        ...batch,
        actors: [{ ...name, id: "ada", row }],
        commands: [{ actor: 0, member, args, trace: undefined }],
      },
      (done) => {
        const [next = row] = done.rows
        row = next && isDeletedRow(next) ? undefined : next
        outcome = done.outcomes
      },
    )
    return outcome
  }
}

describe.each([
  ["a guarded state machine", tableOf("guarded")],
  ["a checked state machine", tableOf("checked")],
  ["a primary", primary],
])("the operator's calls at %s", (_, host) => {
  function start(callers: CallerIdentityMode = "named", row?: Uint8Array) {
    const execute = host(callers, row)
    const send = (...call: Parameters<typeof execute>): unknown => {
      const [outcome] = decodeOutcomes(execute(...call), 1)
      return outcome?._tag === "Returned"
        ? outcome.value
        : outcome?._tag === "Refused"
          ? outcome.reason
          : "Threw"
    }
    const operate = (...call: OperatorCall) => send(OPERATOR, STATE_METHOD.name, encode(call))
    const read = () => operate("read") as ReadState // the actor exists
    return { send, operate, read, add: (amount: number) => send(SHOP, "add", encode([amount])) }
  }

  it("create an actor once, and change only the named fields when told to overwrite", () => {
    const { operate, read } = start()
    const owner = encodeState({ owner: "Ada" })
    expect([operate("check", owner, 0), operate("read")]).toEqual([null, null])
    expect([operate("create", owner, 0), operate("create", owner, 0)]).toEqual(["created", "unchanged"])
    expect(operate("create", encodeState({ balance: 1 }), 0)).toBe("kept")
    expect(decodeState(read().state)).toEqual({ balance: 7, owner: "Ada" })
    expect(operate("overwrite", encodeState({ balance: 1 }), 0)).toBe("changed")
    expect(decodeState(read().state)).toEqual({ balance: 1, owner: "Ada" })
  })

  it("edit only an unchanged actor, and survive the rollback of a later command", () => {
    const { operate, read, add } = start()
    add(1)
    const { digest } = read()
    add(1)
    expect(operate("edit", encodeState({ balance: 50 }), 0, digest)).toBe("kept")
    expect(operate("edit", encodeState({ balance: 50 }), 0, read().digest)).toBe("changed")
    expect([add(-100), add(0)]).toEqual(["Threw", 50])
  })

  it("replace an actor whose migration fails, but only with a whole state, which they migrate", () => {
    const { operate, add } = start("named", Buffer.concat([Buffer.of(1, 0), encodeState({})]))
    expect(operate("overwrite", encodeState({ balance: 1 }), 0)).toBe("StateUnsupported")
    expect(operate("create", encodeState({ cents: 500 }), 1)).toBe("kept")
    expect(operate("overwrite", encodeState({ cents: 500 }), 1)).toBe("changed")
    expect(add(0)).toBe(5)
  })

  it("keep the idempotency keys of a deleted actor", () => {
    const { operate, send, add } = start()
    const keyed = Buffer.from(bytesOf(withIdempotencyKey(STATE_METHOD, sliceOf(encode([1])), "order")))
    send(SHOP, "add", keyed)
    send(SHOP, "close", encode([]))
    expect(operate("create", encodeState({ balance: 50 }), 0)).toBe("created")
    expect([send(SHOP, "add", keyed), add(0)]).toEqual([8, 50])
  })

  it("are the only calls of the operator, and need an authenticated one", () => {
    expect(start().send(SHOP, STATE_METHOD.name, encode(["read"]))).toBe("Forbidden")
    expect(start().send(OPERATOR, "add", encode([1]))).toBe("Forbidden")
    expect(start("anonymous").operate("read")).toBe("Forbidden")
  })

  it("refuse malformed states, unknown versions and fields that hide something", () => {
    const { operate } = start()
    const states = [
      Buffer.of(255),
      encodeState({ add: 1 }),
      encodeState({ "lockstep/answers": 1 }, LEGACY_FORM),
    ]
    for (const state of states) expect(operate("create", state, 0)).toBe("InvalidArgument")
    expect([operate("create", encodeState({}), 3), operate("read")]).toEqual(["InvalidArgument", null])
  })
})

it("a state machine under earlier rules knows no operator's call", () => {
  expect(new ActorTable({ definitions, determinism: "guarded" }).find("Account", STATE_METHOD.name, 3)).toBe(
    "UnknownMethod",
  )
})

describe("the rescue of an erased actor", () => {
  const erased = Buffer.from("\x01\x01\x06a hole", "latin1")
  const keyed = encode({ args: [1], key: "order" })

  /** Restarts the replica from its row before each call. */
  function start(row: Uint8Array | undefined, semantics?: number) {
    const send = (caller: string, member: string, args: Buffer): unknown => {
      const table = new ActorTable({ definitions, determinism: "checked", callers: "named" })
      if (row !== undefined) table.restore({ ...name, bytes: row })
      const [target, writer] = [table.find("Account", member, semantics), new ByteWriter()]
      if (typeof target === "string") throw new Error(target)
      const position = { log: "log", seq: 1, index: 0, nowMs: 1, caller, session: 1, number: 1 }
      table.execute(writer, target, { key: "ada", ...sliceOf(args) }, position)
      row = table.read("Account", "ada") as Uint8Array // the state is data
      const [outcome] = decodeOutcomes(writer.take(), 1)
      return outcome?._tag === "Refused" ? outcome.detail : Reflect.get(outcome ?? {}, "value")
    }
    const operate = (call: OperatorCall) => send(OPERATOR, STATE_METHOD.name, encode(call))
    const rescue = (rescued: Uint8Array) => rescueCallsOf(rescued, 10).map(operate).at(-1)
    return { operate, rescue, add: (args: Buffer) => send(SHOP, "add", args), row: () => row ?? erased }
  }

  function rowWithKey(): Uint8Array {
    const original = start(undefined)
    original.add(keyed)
    return rescuedRowOf(1, { cents: 500 }, idempotencyKeysOf(original.row()))
  }

  it("migrates its fields, and restores its idempotency keys with the last part", () => {
    const { operate, rescue, add } = start(erased)
    for (const call of rescueCallsOf(rowWithKey(), 10).slice(0, -1))
      expect([operate(call), add(keyed)]).toEqual([null, expect.stringMatching(/lockstep rescue.*a hole$/)])
    expect([rescue(rowWithKey()), add(keyed), add(encode([0]))]).toEqual(["changed", 8, 5])
  })

  it("undoes no later command when it is repeated", () => {
    const { rescue, add } = start(erased)
    rescue(rowWithKey())
    expect([add(encode([1])), rescue(rowWithKey()), add(encode([0]))]).toEqual([6, "kept", 6])
  })

  it("refuses missing parts and unusable rows, and can be tried again", () => {
    const { operate, rescue } = start(erased)
    expect(rescueCallsOf(rowWithKey(), 10).slice(1).map(operate).at(-1)).toMatch(/another import/)
    for (const [row, problem] of [
      [rescuedRowOf(1, {}, Buffer.of()), /migration/],
      [rescuedRowOf(3, {}, Buffer.of()), /version 3/],
      [rescuedRowOf(2, { add: 1 }, Buffer.of()), /would hide/],
      [rescuedRowOf(2, { balance: new OpaqueValue("Money", 1) }, Buffer.of()), /no value class "Money"/],
      [rescuedRowOf(2, {}, Buffer.of(1, 65, 0, 1, 99, 0)), /damaged/],
    ] as const)
      expect(rescue(row)).toMatch(problem)
    expect(rescue(rowWithKey())).toBe("changed")
  })

  it("is malformed under execution rules 4, as in Lockstep 0.2.0", () => {
    expect(start(erased, 4).rescue(rowWithKey())).toBe("the arguments are malformed")
  })
})
