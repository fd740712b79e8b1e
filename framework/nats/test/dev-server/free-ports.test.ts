import { spawn } from "node:child_process"
import { once } from "node:events"
import { createInterface } from "node:readline"
import { expect, it } from "vitest"

const SOURCE = new URL("../../src/dev-server/free-ports.ts", import.meta.url).href
const PROGRAM = `const { findFreePorts } = await import(${JSON.stringify(SOURCE)})
console.log([...(await findFreePorts(100)), ...(await findFreePorts(100))].join())
process.stdin.resume()`

it("gives no port to two running processes, and keeps none of them alive", async () => {
  const children = Array.from({ length: 5 }, () =>
    spawn(process.execPath, ["--input-type=module", "--eval", PROGRAM], {
      stdio: ["pipe", "pipe", "inherit"],
    }),
  )
  const lines = await Promise.all(children.map(({ stdout }) => once(createInterface(stdout), "line")))
  for (const { stdin } of children) stdin.end()
  await Promise.all(children.map((child) => once(child, "exit")))
  expect(new Set(lines.join().split(",")).size).toBe(1000)
}, 60_000)
