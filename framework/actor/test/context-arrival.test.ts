import { runInThisContext } from "node:vm"
import {
  type ActorClass,
  Command,
  defineActor,
  Replicated,
  requiredFields,
  schemaWarnings,
} from "@lockstep/actor"
import { describe, expect, it } from "vitest"
import { mode, returned, Stage } from "./stage.ts"

/** Evaluates a class with the command `m`, without a compiler. */
function classOf(body: string, options: object = { args: [] }): ActorClass {
  const made = runInThisContext(`(class { ${body} })`)
  Reflect.apply(Reflect.apply(Command, undefined, [options]), undefined, [made.prototype, "m"])
  Replicated({ name: "A", version: 1, mode })(made)
  return made
}

function call(made: ActorClass, semantics: number, ...args: ReadonlyArray<unknown>) {
  return Object.assign(new Stage("guarded", made), { semantics }).call(made, "m", ...args)
}

describe("the context", () => {
  it.each([
    "m(context) { context.log['info']('paid'); return context.key }",
    "m(ctx2) { return ctx2.log && ctx2.key }",
    "m(t){return Object(t.log),t.key}",
    "m(t){let{emit:e,key:k}=t;return k}",
    "m({ send, emit, key }) { return key }",
    "m({ now, ...rest }) { rest.uuid(); return rest.key }",
    "m(context) { const { random, key } = context; random(); return key }",
    "m(context) { const copy = { ...context }; copy.uuid(); return copy.key }",
  ])("serves %s from rules 5 on, with and without schemas", (body) => {
    for (const made of [classOf(body), classOf(body, {})]) {
      expect(call(made, 5)).toEqual(returned("alice"))
      expect(call(made, 4)._tag).not.toBe("Returned")
    }
  })

  it("replaces neither a caller's argument nor a default", () => {
    expect(call(classOf("m(context) { return context.locale }", {}), 5, { locale: "de" })).toEqual(
      returned("de"),
    )
    expect(call(classOf("m(context = { locale: 'en' }) { return context.locale }"), 5)).toEqual(
      returned("en"),
    )
  })

  it("leaves another parameter undefined, with a warning", () => {
    const made = classOf("m(t) { return t ? t.log : 'none' }")
    expect(call(made, 5)).toEqual(returned("none"))
    expect(schemaWarnings(defineActor(made))).toEqual([
      expect.stringContaining("parameter 1 is always undefined"),
    ])
  })
})

it.each([
  ["static{Object(this,'A')}constructor(){Object(this,'a')}m(){}", ["a", "b"]],
  ["m() { delete this.a; delete this.b.c; return 'delete this.b' }", ["b"]],
  ["m(name) { delete this[name] }", []],
  ["m(){globalThis.held=this}", []],
])("the fields that %s cannot delete are required", (body, names) => {
  expect(requiredFields(defineActor(classOf(`a = 1; b = {}; ${body}`)))).toEqual(names)
})
