import { callForEarlierRules, Command, createClientMethods, defineActor, Replicated } from "@lockstep/actor"
import { bytesOf, decode, encode, type Outcome, sliceOf } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { z } from "zod"
import { IdempotencyCache } from "../src/idempotency-cache.ts"
import { mode, returned, Stage } from "./stage.ts"

let made = 0
const Order = z.object({ cents: z.int(), number: z.int().default(() => ++made) })

@Replicated({ name: "Account", version: 1, mode })
class Account {
  cents = 1000

  @Command({ args: [Order] })
  pay(order: z.output<typeof Order>): number {
    return (this.cents -= order.cents)
  }

  @Command({ args: [Order] })
  preview(order: z.output<typeof Order>): number {
    return order.cents
  }

  @Command({ args: [z.int()] })
  check(cents: number): number {
    return cents
  }
}

const definition = defineActor(Account)
const conflict = { detail: expect.stringContaining("was used for another call") }

/** Returns the bytes that a typed client sends under the key `k`. */
function bytesFor(name: string, argument: unknown): Promise<Buffer> {
  const methods = createClientMethods(definition, "ada", async (_, args) => Buffer.from(bytesOf(args)), "k")
  return Object(methods)[name](argument)
}

function sender(stage = new Stage("guarded", Account)) {
  return (bytes: Buffer, name = "pay"): Outcome => stage.send(Account, "ada", name, bytes)
}

function withoutPassed(bytes: Buffer): Buffer {
  const { args, key } = Object(decode(bytes))
  return encode({ args, key })
}

describe("a command whose schema has a fresh default", () => {
  it("is recognised under its key by what its caller has passed, also after a restart", async () => {
    const [stage, restarted] = [new Stage("guarded", Account), new Stage("guarded", Account)]
    stage.noteChanges()
    expect(sender(stage)(await bytesFor("pay", { cents: 100 }))).toEqual(returned(900))
    for (const row of stage.takeChanges(1)) restarted.actors.restore(row)
    for (const send of [sender(stage), sender(restarted)]) {
      expect(send(await bytesFor("pay", { cents: 100 }))).toEqual(returned(900))
      expect(send(await bytesFor("pay", { cents: 101 }))).toMatchObject(conflict)
      expect(send(await bytesFor("pay", { cents: 100, number: 0 }))).toMatchObject(conflict)
    }
  })

  it("cannot get the result of another method by claiming its digest", async () => {
    const [send, payment] = [sender(), await bytesFor("pay", { cents: 100 })]
    expect([send(payment), send(payment, "preview")]).toMatchObject([returned(900), conflict])
  })

  it("is recognised by the schemas' output if either attempt comes from Lockstep 0.3.0", async () => {
    const present = await bytesFor("pay", { cents: 100 })
    const attempts = [present, withoutPassed(present)]
    for (const order of [attempts, attempts.toReversed()]) {
      const send = sender()
      expect(order.map((bytes) => send(bytes))).toEqual([returned(900), returned(900)])
    }
  })

  it("is refused under earlier rules, and sent again in the form that they read", async () => {
    const stage = Object.assign(new Stage("guarded", Account), { semantics: 5 })
    const [send, bytes] = [sender(stage), await bytesFor("pay", { cents: 100 })]
    const [refusal, pay] = [send(bytes), definition.members.get("pay")!]
    expect(refusal).toMatchObject({ detail: "the arguments are not a list" })
    const again = callForEarlierRules(pay, sliceOf(bytes), refusal)!
    expect(send(Buffer.from(bytesOf(again)))).toEqual(returned(900))
    expect(callForEarlierRules(pay, again, refusal)).toBeUndefined()
  })

  it("is stored in bytes that never change", () => {
    const [cache, call] = [
      new IdempotencyCache(),
      { args: [], key: "k", digest: "d", passed: "p", owner: "o" },
    ]
    const retention = { nowMs: 7, periodMs: 100, pages: undefined } as never // one key needs no pages
    cache.add(call, Uint8Array.of(0, 0), retention)
    expect(Buffer.from(cache.encoded).toString("hex")).toBe(
      ["016b016402000007", "00000a", "016b07016f", "016b080170", "07"].join(""),
    )
  })
})

it("a command whose schemas only check sends no digest", async () => {
  expect(decode(await bytesFor("check", 1))).toEqual({ args: [1], key: "k" })
})
