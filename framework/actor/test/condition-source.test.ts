import { runInThisContext } from "node:vm"
import { describe, expect, it } from "vitest"
import { conditionSourceOf } from "../src/workflow/condition-source.ts"

/** Reads a condition in a workflow that has the parameter `x`, a few variables, and these statements before it. */
function read(body: string, statements = "") {
  const { prototype } = runInThisContext(`(class {
    isReady(count) { return this.items.length > count || this.isReady(count + 1) }
    take() { return this.items.shift() }
    get next() { return this.take() }
    workflow(x) { const list = [], set = new Set()\n${statements}\nreturn () => ${body} }
  })`)
  return conditionSourceOf(prototype.workflow({}), prototype)
}

const READS = { changedVariable: undefined, mayWrite: false, mayChangeVariable: false }
const MAY_CHANGE_ACTOR = { ...READS, mayWrite: true }
const MAY_CHANGE_VARIABLE = { ...MAY_CHANGE_ACTOR, mayChangeVariable: true }

describe("the source of a condition", () => {
  it.each([
    ["x", "(x = this.jobs[0])"],
    ["x", "++x > 3"],
    ["x", "x.count-- < 0"],
    ["x", "(x[this.key].y ??= 1)"],
    ["x", "{ [x] = this.jobs; return true }"],
    ["x", "{ ({ job: x = 1 } = this); return true }"],
    ["x", "{ for (x of this.jobs) return true }"],
    ["x", "{ { let x = 1 } this.jobs.some((x) => x); x = 2 }"],
    ["x", "delete x?.y"],
    ["x", "Object.assign(x, this.fields)"],
    ["x", "/[/']/.test(this.name) && `${`${(x += 1)}`}`"],
    ["list", "this.jobs.some((job) => list.push(job))"],
    ["set", "{ const { size } = set.add(this.job); return size > 2 }"],
  ])("changes %s in %s", (name, body) => expect(read(body).changedVariable).toBe(name))

  it.each([
    "const take = () => x = this.job",
    "function take() { return next() }\nconst next = () => { return take() || ++x }",
  ])("changes x through a function of its workflow: %s", (statements) => {
    expect(read("take()", statements).changedVariable).toBe("x")
    expect(read("this.jobs.some(take)", statements).changedVariable).toBe("x")
  })

  it("is not blamed for a function or a collection that its workflow replaces", () => {
    const statements = "let take = () => ++x, days = new Set(); take = x.peek; days = x.date"
    expect(read("take() && days.add(1)", statements)).toEqual(MAY_CHANGE_VARIABLE)
  })

  it.each([
    ["cache.get(this.key)", "const cache = createCache()"],
    ["list[0].has(this.key)", ""],
    ["ids.next > 3", "const ids = { last: 0, get next() { return ++this.last } }"],
    ["ids.next > 3", "class Ids {}; const ids = new Ids()"],
    ["{ const { next } = ids; return next }", "class Ids {}; const ids = new Ids()"],
  ])("may run the code of a variable in %s", (body, statements) =>
    expect(read(body, `const createCache = x.valueOf.bind(x); ${statements}`)).toEqual(MAY_CHANGE_VARIABLE),
  )

  it.each([
    "x.ids.every((id) => set.has(id)) && ALLOWED.has(this.name)",
    "this.count >= x && this.count <= x.limit && this.count !== x / 2 / y",
    "this.paid.has(x.id) || this.items.some(({ id, count = 0 }) => id === x && count > 0)",
    "{ let sum = 0, other = 1; for (const item of this.items) sum += item; other++; return sum > x }",
    "{ if (x) { var _a } return (_a = this.order) === null ? void 0 : _a.id === x }",
    "{ const { a = 1, b: [c] } = this; return Math.max(a, c, ...list) > x }",
    "{ try { return x.y } catch (x) { x = 1 } }",
    "this.name === 'x = 1' /* x = 2 */ && `x = ${x}`",
    "[...this.items].pop() === x",
    "{ const seen = new Set(); for (const item of this.items) seen.add(item); return seen.has(x) }",
    "{ const list = [...this.items]; list.sort((a, b) => a - b); return list.shift() === x }",
    "this.isReady(x)",
  ])("only reads in %s", (body) => expect(read(body)).toEqual(READS))

  it.each([
    "x()",
    "x?.()",
    "[...x]",
    "this.items.some(x)",
    "this.take(x)",
    "x.add({ days: 1 })",
    "{ x.delete(this.key); return x.shift(2) }",
    "{ const other = x; other[0] = 1; return true }",
    "(x().counts[0]++, this.isPaid)",
  ])("may change a variable in %s", (body) => expect(read(body)).toEqual(MAY_CHANGE_VARIABLE))

  it.each([
    "this.jobs.shift()",
    "this.take()",
    "this.next",
    "isLate(this.order)",
    "(this.order.isSeen = true)",
    "Object.assign({}, this.order)",
  ])("may change only the actor in %s", (body) => expect(read(body)).toEqual(MAY_CHANGE_ACTOR))

  it.each<[string, object]>([
    ["() => this.count > limit", READS],
    ["() => this.count++", MAY_CHANGE_VARIABLE],
    ["() => isLate(this.order)", MAY_CHANGE_VARIABLE],
    ["(() => true).bind(null)", MAY_CHANGE_VARIABLE],
    ["(function () { return () => new.target })()", MAY_CHANGE_VARIABLE],
  ])("is judged with care outside of its class, or if it is unreadable: %s", (source, expected) =>
    expect(conditionSourceOf(runInThisContext(source), {})).toEqual(expected),
  )
})
