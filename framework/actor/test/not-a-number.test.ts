import {
  type ActorContext,
  Command,
  defineActor,
  encodeArguments,
  methodUnder,
  Replicated,
  workflowRulesOf,
} from "@lockstep/actor"
import { GroupName } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { z } from "zod"
import { stepArgumentsOf } from "../src/workflow/step-arguments.ts"
import { mode, returned, Stage } from "./stage.ts"

@Replicated({ name: "Account", version: 1, mode: { ...mode, messaging: { quorum: 1 } }, messaging: true })
class Account {
  @Command()
  take(value: unknown): string {
    return typeof value
  }

  @Command({ args: [z.any()] })
  takeAny(value: unknown): string {
    return typeof value
  }

  @Command()
  count(cents: number): string {
    return typeof cents
  }

  @Command()
  forward(how: string, value: unknown, context: ActorContext): void {
    context.send(Account, "bob", how === "timer" ? { after: 1000 } : {}).count(value as number)
  }

  @Command()
  limit(cents: number | null | undefined): string {
    return typeof cents
  }

  @Command()
  send(context: ActorContext): void {
    context.send(Account, "bob").take(Number.NaN)
  }

  @Command()
  schedule(context: ActorContext): void {
    context.send(Account, "bob", { after: 1000 }).take({ cents: Number.NaN })
  }

  @Command({ transaction: "group" })
  transact(context: ActorContext): string {
    return context.call(Account, "bob").take(Number.NaN)
  }
}

const take = defineActor(Account).members.get("take")!
const holdsNaN = { reason: "InvalidArgument", detail: expect.stringContaining("argument 1 holds NaN") }

function stageUnder(semantics?: number): Stage {
  const stage = new Stage("guarded", Account)
  stage.semantics = semantics
  stage.position = { routes: { own: GroupName("main"), groupOf: () => GroupName("main") } }
  return stage
}

describe("an argument without a schema", () => {
  it.each<[string, unknown]>([
    ["NaN", Number.NaN],
    ["NaN", { bill: [{ cents: Number.NaN }] }],
    ["NaN", new Map([["tea", new Set([Number.NaN])]])],
    ["an invalid Date", { due: new Date("soon") }],
  ])("is refused by clients and replicas if it holds %s (%#)", (found, value) => {
    const detail = `argument 1 holds ${found}`
    expect(() => encodeArguments(take, [value])).toThrow(detail)
    expect(stageUnder().call(Account, "take", value)).toMatchObject({
      detail: expect.stringContaining(detail),
    })
    expect(stageUnder().call(Account, "takeAny", value)).toEqual(returned(typeof value))
    expect(stageUnder(5).call(Account, "take", value)).toEqual(returned(typeof value))
  })

  it("may be infinite, and is still refused as a cycle if it is one", () => {
    expect(stageUnder().call(Account, "take", Infinity)).toEqual(returned("number"))
    const cyclic: Array<unknown> = []
    cyclic.push(cyclic, cyclic)
    expect(() => encodeArguments(take, [cyclic])).toThrow(/cycl|itself|deep/)
  })

  it.each(["send", "schedule"])("fails the command that would %s NaN, except in an old entry", (name) => {
    expect(stageUnder().call(Account, name)).toMatchObject({ _tag: "Threw", code: "InvalidArgument" })
    expect(stageUnder(5).call(Account, name)).toEqual(returned(undefined))
  })

  it("fails a transaction that passes NaN, except in an old entry", () => {
    expect(stageUnder().call(Account, "transact")).toMatchObject(holdsNaN)
    expect(stageUnder(5).call(Account, "transact")).toEqual(returned("number"))
  })

  it("fails a step that passes NaN, except in a run that began under earlier rules", () => {
    const [earlier, present] = [5, 6].map(workflowRulesOf).map((rules) => {
      const { refusal } = stepArgumentsOf(methodUnder(rules, take), [Number.NaN], undefined, rules)
      return refusal && Buffer.from(refusal).toString()
    })
    expect([earlier, present]).toEqual([undefined, holdsNaN.detail])
  })
})

describe.each([undefined, null])("%s for a parameter without a schema", (value) => {
  it("is refused by clients and replicas if its type is primitive, except in an old entry", () => {
    const detail = `argument 1 is ${value}, not a number`
    expect(() => encodeArguments(defineActor(Account).members.get("count")!, [value])).toThrow(detail)
    expect(stageUnder().call(Account, "count", value)).toMatchObject({
      detail: expect.stringContaining(detail),
    })
    expect(stageUnder(5).call(Account, "count", value)).toEqual(returned(typeof value))
  })

  it.each(["message", "timer"])("fails the command that sends it in a %s, except in an old entry", (how) => {
    expect(stageUnder().call(Account, "forward", how, value)).toMatchObject({ code: "InvalidArgument" })
    expect(stageUnder(5).call(Account, "forward", how, value)).toEqual(returned(undefined))
  })

  it("passes if the type includes it", () => {
    expect(stageUnder().call(Account, "limit", value)).toEqual(returned(typeof value))
  })
})
