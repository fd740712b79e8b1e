import { spawnSync } from "node:child_process"
import { runUserCode, supervise } from "@lockstep/actor"
import { expect, it, vi } from "vitest"

/** Runs code in a process whose scopes have had a stray error. */
function runProcess(code: string): { readonly status: number | null; readonly stdout: string } {
  const program = `
    import { runInScope, supervise } from "${new URL("../src/async-scope.ts", import.meta.url).href}"
    const scope = { code: undefined, onStray: (error) => console.log(error) }
    runInScope(scope, () => void Promise.reject("stray"))
    setTimeout(() => { ${code} })`
  return spawnSync(process.execPath, ["--input-type=module", "--eval", program], { encoding: "utf8" })
}

it.each([
  ["a rejection", "Promise.reject(new Error())"],
  ["an exception", "throw new Error()"],
  ["a rejection of supervised work that is no user code", "supervise(() => {}, () => Promise.reject(1))"],
  ["a promise from outside that user code rejects", "runInScope(scope, Promise.withResolvers().reject)"],
])("lets %s end the process", (_, code) => {
  expect(runProcess(code)).toMatchObject({ status: 1, stdout: "stray\n" })
})

it("leaves other errors to the process's own listeners", () => {
  const code = 'process.on("unhandledRejection", (error) => console.log(error)); Promise.reject("own")'
  expect(runProcess(code)).toMatchObject({ status: 0, stdout: "stray\nown\n" })
})

it("names every call of a large batch once an unnamed one has had a stray error", async () => {
  const site = { kind: "command", isDeterministic: false, type: "Order", key: "7", member: "ship" } as const
  const targets: Array<string> = []
  for (const count of [1, 2]) {
    supervise(
      ({ target }) => targets.push(target),
      () => {
        for (let i = 0; i < 100; i++) void runUserCode(site, () => i === 99 && Promise.reject(new Error()))
      },
    )
    await vi.waitFor(() => expect(targets).toHaveLength(count))
  }
  expect(targets).toEqual(["a call", "Order/ship"])
})
