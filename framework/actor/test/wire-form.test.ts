import {
  type ActorClass,
  type ActorContext,
  ActorTable,
  Command,
  defineActor,
  defineActors,
  Executor,
  Query,
  Replicated,
  VALUES_METHOD,
} from "@lockstep/actor"
import {
  ActorError,
  ByteReader,
  ByteWriter,
  CLIENT_CAPABILITY_MARKS,
  decodeOutcomes,
  encode,
  GroupName,
  NO_VALUES,
  OpaqueValue,
  sliceOf,
  valueClass,
  wireTagsIn,
} from "@lockstep/core"
import { Schema } from "effect"
import { describe, expect, it } from "vitest"
import { z } from "zod"
import { mode as plainMode, returned, Stage } from "./stage.ts"

const mode = { ...plainMode, messaging: { quorum: 1 } }
const url = valueClass(URL, { name: "URL", encode: ({ href }) => href, decode: (text) => new URL(text) })
const [NEW, OLD] = [`c${CLIENT_CAPABILITY_MARKS}_0`, "crqhm0_0"]
const [UNSORTED, LINK] = [{ z: 1, a: 2 }, new OpaqueValue("URL", "a:b")]
const routes = { own: GroupName("own"), groupOf: ({ group = "own" }: { group?: string }) => GroupName(group) }
let failure: Error | undefined
let script: (context: ActorContext, self: Base) => unknown

/** Makes a check the deepest point of its call, so that the stack runs out there. */
function descend(depth: number): boolean {
  if (failure !== undefined) throw failure
  return depth === 0 || descend(depth - 1)
}

class Base {
  calls = 0

  @Command()
  echo(value: unknown): unknown {
    return [++this.calls, value]
  }

  @Command()
  refuse(data: unknown): void {
    throw new ActorError("No", data)
  }

  @Query()
  look(value: unknown): unknown {
    return value
  }

  @Command()
  run(context: ActorContext): unknown {
    return script(context, this)
  }

  @Command({ args: [z.object({ lines: z.array(z.object({ id: z.number().refine(() => descend(200)) })) })] })
  zod(_order: { lines: Array<{ id: number }> }): void {}

  @Command({
    args: [
      Schema.toStandardSchemaV1(
        Schema.Struct({ ids: Schema.Array(Schema.Number.check(Schema.makeFilter(() => descend(200)))) }),
      ),
    ],
  })
  effect(_order: { readonly ids: ReadonlyArray<number> }): void {}
}

@Replicated({ name: "Plain", version: 1, mode, messaging: true })
class Plain extends Base {}

@Replicated({ name: "Far", version: 1, mode, messaging: true, group: "far" })
class Far extends Base {}

@Replicated({ name: "Linked", version: 1, mode, messaging: true, group: "far", values: [url] })
class Linked extends Base {}

function wire(value: unknown): Buffer {
  return encode(value, "value", NO_VALUES.wire)
}

function stageOf(semantics?: number): Stage {
  return Object.assign(new Stage("guarded", Plain, Linked), { client: NEW, semantics })
}

function positionOf(caller: string) {
  return { log: "log", seq: 1, index: 0, nowMs: 0, caller, session: 1, number: 1, routes }
}

function run(actorClass: ActorClass, semantics?: number) {
  const [actors, writer] = [
    new ActorTable({ definitions: defineActors([actorClass]), determinism: "guarded" }),
    new ByteWriter(),
  ]
  const target = actors.find(defineActor(actorClass).type, "run", semantics)
  if (typeof target === "string") throw new Error(target)
  const actions = actors.execute(writer, target, { key: "a", ...sliceOf(encode([])) }, positionOf(NEW))
  return { outcome: decodeOutcomes(writer.take(), 1)[0], tags: tagsOf(actions) }
}

function runAtPrimary(client = NEW) {
  const options = { clock: () => 0, random: () => 0, uuid: () => "", onUncaught: () => undefined }
  const executor = new Executor({ ...options, definitions: defineActors([Linked]) })
  const actors = [{ type: "Linked", key: "a", id: "a", row: undefined }]
  const commands = [{ actor: 0, member: "run", args: encode({ args: [], key: "k" }), trace: undefined }]
  const batch = { token: 0, client, session: 1, number: 0, room: Infinity, kind: "command" } as const
  return new Promise<Parameters<Parameters<Executor["run"]>[1]>[0]>((resolve) =>
    executor.run({ ...batch, actors, commands, routes }, resolve),
  )
}

function tagsOf(actions: ReturnType<ActorTable["execute"]>) {
  return actions?.map((one) =>
    wireTagsIn(new ByteReader("args" in one ? one.args : "event" in one ? one.event : Buffer.of())),
  )
}

describe("a call", () => {
  it("has the same identity whatever the order of its keys and the class of its bytes", () => {
    const stage = stageOf()
    const send = (value: unknown) => stage.send(Linked, "a", "echo", wire({ args: [value], key: "k" }))
    const first = send({ z: Buffer.of(1), a: LINK })
    expect(first._tag).toBe("Returned")
    expect(wire(send({ a: LINK, z: Uint8Array.of(1) }))).toEqual(wire(first))
  })

  it.each([
    [19, UNSORTED],
    [20, Buffer.of(1)],
    [21, LINK],
  ])("with tag %i is malformed under rules 4", (tag, value) => {
    const detail = `the arguments are malformed: no value begins with the byte ${tag}`
    expect(stageOf(4).send(Plain, "a", "echo", wire([value]))).toMatchObject({
      reason: "InvalidArgument",
      detail,
    })
    expect(wire(stageOf(4).send(Linked, "a", "look", wire([value])))).toEqual(wire(returned(value as never)))
  })

  it("is announced as readable exactly where it is", () => {
    const asked = [
      ["Plain", 4],
      ["Linked", 4],
      ["Plain", 5],
    ] as const
    const found = asked.map(([type, rules]) => stageOf().actors.find(type, VALUES_METHOD.name, rules))
    expect(found.map((one) => one !== "UnknownMethod")).toEqual([false, true, true])
  })

  it.each([new OpaqueValue("Other", 1), new OpaqueValue("URL", "?")])("with %o is refused", (value) => {
    expect(stageOf().send(Linked, "a", "echo", wire([value]))).toMatchObject({ reason: "InvalidArgument" })
  })

  it("keeps the results and texts of rules 4", () => {
    script = () => UNSORTED
    expect(wire(run(Plain, 4).outcome)).toEqual(wire(returned({ a: 2, z: 1 })))
    script = () => new URL("a:b")
    expect(run(Plain, 4).outcome).toMatchObject({
      detail: expect.stringMatching(/URL: use plain objects, arrays, Map/),
    })
  })
})

describe("a replay under rules 5 gives an earlier client sorted, bare data", () => {
  const [sent, bare] = [
    { z: new Set([LINK, "a:b"]), a: Buffer.of(1) },
    { a: Uint8Array.of(1), z: new Set(["a:b"]) },
  ]

  it("in results, errors and repeated outcomes", () => {
    const [stage, keyed] = [stageOf(5), wire({ args: [sent], key: "k" })]
    stage.send(Linked, "a", "echo", keyed)
    stage.client = OLD
    expect(wire(stage.send(Linked, "a", "echo", keyed))).toEqual(wire(returned([1, bare])))
    expect(wire(stage.send(Linked, "a", "look", wire([sent])))).toEqual(wire(returned(bare)))
    expect(wire(stage.send(Linked, "a", "refuse", wire([sent])))).toEqual(
      wire({ _tag: "Threw", code: "No", data: bare }),
    )
  })
})

it("a replica that executes alone refuses an earlier client, and changes nothing", async () => {
  script = () => expect.unreachable()
  const { outcomes, rows } = await runAtPrimary(OLD)
  expect(decodeOutcomes(outcomes, 1)).toMatchObject([
    { reason: "InvalidArgument", detail: expect.stringContaining("Upgrade the caller") },
  ])
  expect(rows.filter(Boolean)).toEqual([])
})

describe("messages and events", () => {
  function sendAll(context: ActorContext): unknown {
    for (const receiver of [Plain, Far, Linked]) context.send(receiver, "b").echo(UNSORTED)
    context.emit(UNSORTED)
    return UNSORTED
  }

  it("have new tags within the group, and for classes with `values`", () => {
    script = sendAll
    expect(run(Plain).tags).toEqual(["details", "none", "details", "none"])
    expect(run(Linked).tags).toEqual(["details", "none", "details", "details"])
    expect(run(Plain, 4).tags).toEqual(["none", "none", "none", "none"])
  })
})

describe("a stack overflow undoes its call", () => {
  const UNDONE = { _tag: "Threw", code: "RangeError", isUndone: true }

  it.each<[string, (context: ActorContext) => void]>([
    ["an event", (context) => context.emit({ a: [[{ b: 1 }]] })],
    ["a value class", (context) => context.emit(new URL("a:b"))],
    ["a timer", (context) => context.send(Plain, "b", { after: 1 }).echo({ a: [[1]] })],
    ["a Zod schema", (context) => context.send(Plain, "b").zod({ lines: [{ id: 1 }] })],
    ["an Effect schema", (context) => context.send(Plain, "b").effect({ ids: [1] })],
  ])("inside %s", (_, act) => {
    // An earlier mistake makes the engine compile the code that reports one, which needs much stack.
    script = (context) => act(context)
    failure = new TypeError("a broken check")
    run(Linked)
    failure = undefined
    script = (context, self) => {
      act(context)
      return script(context, self)
    }
    const recurse = script
    // The arguments fill most of the stack, which shortens the recursion.
    script = (context, self) =>
      Reflect.apply(() => (script = recurse)(context, self), undefined, { length: 110_000 })
    expect(run(Linked).outcome).toMatchObject(UNDONE)
    expect(script).toBe(recurse)
  })

  it("inside an error's data", async () => {
    script = (_, self) => {
      const get = (): number => self.calls++ + get()
      throw new ActorError("No", Object.defineProperty([0], 0, { get }))
    }
    expect(run(Plain).outcome).toMatchObject(UNDONE)
    expect(decodeOutcomes((await runAtPrimary()).outcomes, 1)).toMatchObject([UNDONE])
    expect(run(Plain, 4).outcome).toMatchObject({ reason: "ResultUnsupported" })
  })
})
