import { runInThisContext } from "node:vm"
import { describe, expect, it } from "vitest"
import { conditionSourceOf } from "../src/workflow/condition-source.ts"

/** Reads a condition in a workflow that has these statements before it. */
function read(body: string, statements = "") {
  const workflow = runInThisContext(`(function () { let x\n${statements}\nreturn () => ${body} })`)
  return conditionSourceOf(workflow(), workflow)
}

describe("the source of a condition", () => {
  it.each([
    "(x = this.jobs[0])",
    "++x > 3",
    "x.count-- < 0",
    "(x[this.key].y ??= 1)",
    "{ [x] = this.jobs; return true }",
    "{ ({ job: x } = this); return true }",
    "this.jobs.some((job) => x.push(job))",
    "{ if (this.job) x.add(this.job); return true }",
    "delete x.y",
    "x.add(this.job).size > 2",
    "this.job && x.set(this.job, 1)",
    "(this.jobs.forEach((job) => x.add(job)), true)",
    "Object.assign(x, this.fields)",
    "`${`${(x += 1)}`}`",
    "/[/']/.test(this.name) && (x = 1)",
  ])("changes x in %s", (body) => expect(read(body).changedVariable).toBe("x"))

  it.each([
    "const take = () => x = this.job",
    "function take() { return next() }\nconst next = () => { return ++x }",
  ])("changes x through a function of its workflow: %s", (statements) =>
    expect(read("take()", statements).changedVariable).toBe("x"),
  )

  it("is not blamed for the statement after such a function", () => {
    expect(read("isDone()", "const isDone = () => this.count > 1\nx = 1").changedVariable).toBeUndefined()
  })

  it.each([
    "this.count >= x && this.count <= x.limit && this.count !== x / 2 / y",
    "this.paid.has(x.id) || this.items.some(({ id, count = 0 }) => id === x && count > 0)",
    "{ let sum = 0, other = 1; for (const item of this.items) sum += item; other++; return sum > x }",
    "{ var _a; return (_a = this.order) === null ? void 0 : _a.id === x }",
    "{ const { a = 1, b: [c] } = this; return Math.max(a, c) > x }",
    "this.name === 'x = 1' /* x = 2 */ && `x = ${x}`",
    "this.items.find((item) => ({ x: item }))",
  ])("only reads in %s", (body) =>
    expect(read(body)).toEqual({ changedVariable: undefined, mayWrite: false, mayChangeVariable: false }),
  )

  it.each([
    "x()",
    "x?.()",
    "this.items.some(x)",
    "this.check(x)",
    "this.times.map((time) => x.add(time)).some((due) => isLate(x.add(due)))",
    "{ let count = 0\ncount++\nx.check(count) }",
    "{ const due = x.add(1); return due < this.time }",
    "{ const list = x; list[0] = 1; return true }",
    "(x().counts[0]++, this.isPaid)",
  ])("may change a variable in %s", (body) =>
    expect(read(body)).toEqual({ changedVariable: undefined, mayWrite: true, mayChangeVariable: true }),
  )

  it.each(["this.jobs.shift()", "this.isReady()", "this.jobs.sort()[0]", "(this.order.isSeen = true)"])(
    "may change only the actor in %s",
    (body) =>
      expect(read(body)).toEqual({ changedVariable: undefined, mayWrite: true, mayChangeVariable: false }),
  )
})
