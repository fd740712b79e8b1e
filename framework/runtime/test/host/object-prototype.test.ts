import { execFileSync } from "node:child_process"
import { expect, it } from "vitest"

// The protection cannot be undone, so it gets a process of its own.
const PROGRAM = `
import { protectObjectPrototype } from ${JSON.stringify(new URL("../../src/host/object-prototype.ts", import.meta.url))}
protectObjectPrototype()
const set = (game, level, scores = {}) => {
  try {
    ;(scores[game] ??= {})[level] = 1
    return JSON.stringify(scores)
  } catch (error) {
    return error.name
  }
}
const calls = [["__proto__", "error"], ["__proto__", "toString"], ["constructor", "keys"], ["valueOf", "x"], ["chess", "toString"]]
console.log(JSON.stringify(calls.map((call) => set(...call))))
`

it("lets no caller's key reach the objects that all actors inherit, and leaves ordinary objects alone", () => {
  const printed = execFileSync(process.execPath, ["--input-type=module", "-e", PROGRAM], { encoding: "utf8" })
  expect(JSON.parse(printed)).toEqual([...Array(4).fill("TypeError"), '{"chess":{"toString":1}}'])
})
