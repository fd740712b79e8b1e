import { spawn } from "node:child_process"
import { once } from "node:events"
import { existsSync, globSync } from "node:fs"
import { type AddressInfo, createServer } from "node:net"
import { join } from "node:path"
import { describe, expect, it } from "vitest"
import { Admission } from "../infra/vitest/admission.ts"
import { killOnHang } from "../infra/vitest/hangs.ts"
import { BUSY, orderTestFiles, TIMED, WAITING } from "../infra/vitest/schedule.ts"
import { root } from "./source.ts"

describe("the order of the test files", () => {
  it("names only files that exist", () => {
    expect([...BUSY, ...WAITING, ...TIMED].filter((path) => !existsSync(join(root, path)))).toEqual([])
  })

  it("runs every file exactly once, the longest first and those with time limits last", () => {
    const files = globSync("{framework/*/test,test}/**/*.test.ts", { cwd: root })
    const ordered = orderTestFiles(files)
    expect(ordered.toSorted()).toEqual(files.toSorted())
    expect(ordered.slice(0, 2)).toEqual([BUSY[0], WAITING[0]])
    expect(ordered.at(-1)).toContain(TIMED.at(-1))
  })
})

describe("the admission of test files", () => {
  function enterSix() {
    const admission = new Admission()
    const begun: Array<number> = []
    const leave = [0, 1, 2, 3, 4, 5].map((file) => admission.enter(() => begun.push(file)))
    return { admission, begun, leave }
  }

  it("keeps three files running on busy cores", () => {
    const { admission, begun, leave } = enterSix()
    admission.observe(0.05)
    expect(begun).toEqual([0, 1, 2])
    leave[1]?.()
    expect(begun).toEqual([0, 1, 2, 3])
  })

  it("adds one file after an idle interval, and does not replace it", () => {
    const { admission, begun, leave } = enterSix()
    admission.observe(0.9)
    leave[3]?.()
    expect(begun).toEqual([0, 1, 2, 3])
  })
})

it("kills a worker whose event loop is blocked, and names its last test", async () => {
  const reports: Array<string> = []
  await using server = createServer((worker) => killOnHang(worker, (message) => reports.push(message), 100))
  await once(server.listen(0, "127.0.0.1"), "listening")
  const program = `
    const lines = ["first", "second"].map((place) => JSON.stringify({ pid: process.pid, place }) + "\\n")
    const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)
    net.connect(${(server.address() as AddressInfo).port}, "127.0.0.1").write(lines.join(""), block)`
  using worker = spawn(process.execPath, ["--eval", program])
  expect(await once(worker, "exit")).toEqual([null, "SIGKILL"])
  expect(reports).toEqual([expect.stringMatching(/no progress for 0.1 s.*: second$/)])
})
