import {
  type ActorContext,
  Command,
  Query,
  Replicated,
  Workflow,
  type WorkflowContext,
} from "@lockstep/actor"
import { describe, expect, it } from "vitest"
import { z } from "zod"
import { mode } from "../messaging/agent.ts"
import { FlowWorld } from "./flow-world.ts"

class Money {
  readonly cents: number

  constructor(cents: number) {
    this.cents = cents
  }
}

const Price = z.object({ cents: z.int() })
const Instance = Price.transform(({ cents }) => new Money(cents))
const Tipped = Price.extend({ tip: z.int().default(0) })
const Note = z.string().default("none")

interface Code {
  readonly go?: ReadonlyArray<z.ZodType>
  readonly charge?: ReadonlyArray<z.ZodType>
  readonly cents?: number
  /** Whether the workflow passes its first argument to the call. */
  readonly forwards?: boolean
}

/** Returns a build of `Flow` whose methods have these schemas, and show the arguments that they receive. */
function buildOf({ go = [Price], charge = [Price], cents = 900, forwards = false }: Code) {
  @Replicated({ name: "Flow", version: 1, mode, group: "near", messaging: true })
  class Built {
    charges: Array<string> = [];

    *go(...args: Array<unknown>) {
      const context = args.pop() as WorkflowContext
      yield* context.actor(Built, "a", { idempotencyKey: "k" }).charge(forwards ? args[0] : { cents })
      yield* context.sleep(5000)
      return show(args)
    }

    charge(...args: Array<unknown>): void {
      this.charges.push(show(args.slice(0, charge.length)))
    }

    @Command()
    set(value: number): number {
      return value
    }

    @Command()
    later(context: ActorContext): void {
      context.send(Built, "a", { after: 5000 }).charge({ cents: 5 })
    }

    @Query()
    read(): ReadonlyArray<string> {
      return this.charges
    }
  }
  Workflow({ args: go })(Built.prototype, "go", {} as never)
  Command({ args: charge })(Built.prototype, "charge", {} as never)
  return Built
}

function show(args: ReadonlyArray<unknown>): string {
  return args.map((value) => (value instanceof Money ? `$${value.cents}` : JSON.stringify(value))).join(" ")
}

function deploy(world: FlowWorld, code: Code): void {
  for (let i = 0; i < 8; i++) world.call("set", "filler", i)
  const actors = [buildOf(code)]
  for (const replica of world.near.names) world.near.restart(replica, { actors })
  world.run()
}

/** Starts a run under `rules`, deploys other code while it sleeps, and returns its result or why it is suspended. */
function across(
  before: Code,
  after: Code,
  rules = 4,
  args: ReadonlyArray<unknown> = [{ cents: 1 }],
): unknown {
  const world = new FlowWorld({})
  world.useRules(rules)
  deploy(world, before)
  const id = world.call("go", "a", ...args) as string
  world.useRules(4)
  deploy(world, after)
  world.advance(5000, 1000)
  const { result, mismatch } = world.status(id)
  return result ?? mismatch
}

describe.each([3, 4])("an open run that began under rules %d", (rules) => {
  it.each<[string, Code, unknown]>([
    ["gets the default of a new field", { go: [Tipped] }, '{"cents":1,"tip":0}'],
    ["gets the default of a new parameter", { go: [Price, Note] }, '{"cents":1} "none"'],
    [
      "is suspended by a required parameter",
      { go: [Price, z.int()] },
      expect.stringContaining("argument 2 is missing"),
    ],
    [
      "is suspended by the loss of a parameter",
      { go: [] },
      expect.stringContaining("1 arguments were given"),
    ],
    ["survives a callee's new parameter", { charge: [Price, Note] }, '{"cents":1}'],
    ["survives a callee's new field", { charge: [Tipped, z.int().optional()] }, '{"cents":1}'],
    [
      "is suspended by other arguments",
      { charge: [Tipped], cents: 901 },
      expect.stringContaining("passes other arguments"),
    ],
  ])("%s", (_, after, expected) => expect(across({}, after, rules)).toEqual(expected))

  it("survives new defaults in an argument that it has passed on", () => {
    const Wrapped = Tipped.extend({ note: Note })
    const after = { go: [Wrapped], charge: [Wrapped], forwards: true }
    expect(across({ forwards: true }, after, rules)).toBe('{"cents":1,"note":"none","tip":0}')
  })

  it("survives a callee's further parameter after one with a default", () => {
    expect(across({ charge: [Price, Note] }, { charge: [Price, Note, Note] }, rules)).toBe('{"cents":1}')
  })
})

describe("a callee's schema", () => {
  it("may come to refuse a call that a run has made", () => {
    expect(across({}, { charge: [z.string()] })).toBe('{"cents":1}')
  })

  it("suspends a run whose step it refuses, and nothing is sent", () => {
    const world = new FlowWorld({})
    deploy(world, { charge: [z.string()] })
    const id = world.call("go", "a", { cents: 1 }) as string
    expect(world.status(id).state).toBe("suspended")
    expect(JSON.stringify(world.status(id))).toContain("InvalidArgument")
    expect(world.notes()).toEqual([])
  })
})

describe("a class instance", () => {
  it("among a run's arguments is rebuilt, also beside a new parameter", () => {
    expect(across({ go: [Instance] }, { go: [Instance, Note] }, 4, [{ cents: 1 }, [0]])).toBe('$1 "none"')
  })

  it("in a timer is rebuilt beside a new parameter", () => {
    const world = new FlowWorld({})
    deploy(world, { charge: [Instance] })
    world.call("later", "a")
    deploy(world, { charge: [Instance, Note] })
    world.advance(5000, 1000)
    expect(world.notes()).toEqual(['$5 "none"'])
  })
})
