import { Session } from "node:inspector"
import { runInThisContext } from "node:vm"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { hasInspector, StackProbe } from "../src/workflow/finally-block.ts"

function* step(): Generator<undefined, void> {
  for (let input: unknown = yield; StackProbe.is(input); input = yield) input.capture(step)
}

/** Runs the generator that the expression creates, and answers the question at each of its steps. */
function answersOf(
  expression: string,
  question: "isInFinally" | "throwsThroughFinally" = "isInFinally",
): ReadonlyArray<boolean> {
  const generator: Generator = runInThisContext(`(step) =>\r\n${expression}`)(step)
  const answers: Array<boolean> = []
  while (generator.next().done !== true) {
    const probe = new StackProbe()
    probe.sendTo(generator)
    answers.push(probe[question])
  }
  return answers
}

const BODY = "try { yield* step() } finally { yield* step() } yield* step()"

describe("a waiting generator", () => {
  it.each([
    `(function* () { ${BODY} })()`,
    `new (class { #a; *run(b = (1)) { this.#a = super.c; ${BODY} } *next() {} })().run()`,
    `({ *[Symbol.iterator]() { ${BODY} }, b: 1 })[Symbol.iterator]()`,
    `(function* (a = { if: 1 }) { a.if++ / 2; if (a) /[{'\`]/.test(\`\${"finally {"}\`); ${BODY} })()`,
    `(function* () { try { yield* step() } finally { yield* (function* () { yield* step() })() } yield* step() })()`,
    `(() => { try {} finally { return (function* () { ${BODY} })() } })()`,
  ])("knows whether it is in a finally block: %s", (expression) =>
    expect(answersOf(expression)).toEqual([false, true, false]),
  )

  it.each([
    ["try { yield* step() } finally {}", true],
    ["try { throw 1 } catch { yield* step() } finally {}", true],
    ["try { yield* step() } finally { for (;;) break; () => { return } }", true],
    ["try { yield* step() } catch {} finally {}", false],
    ["try { yield* step() } finally { return }", false],
    ["for (;;) try { yield* step() } finally { break }", false],
    ["try {} finally { yield* step() }", false],
    ["try { yield* ({ *[String(1)]() { yield* step() } })[1]() } finally {}", false],
  ])("knows whether an error would leave it through a finally block: %s", (body, expected) =>
    expect(answersOf(`(function* () { ${body} })()`, "throwsThroughFinally")).toEqual([expected]),
  )

  it("is in none if the parser cannot read it", () => {
    const expression = `({ *[String("run")]() { ${BODY} } }).run()`
    expect(answersOf(expression)).toEqual([false, false, false])
  })

  it("is in none if the process may not use the inspector", () => {
    const connect = vi.spyOn(Session.prototype, "connect").mockImplementation(() => {
      throw new Error("Access to this API has been restricted")
    })
    onTestFinished(() => connect.mockRestore())
    expect([hasInspector(), ...answersOf(`(function* denied() { ${BODY} })()`)]).not.toContain(true)
  })
})
