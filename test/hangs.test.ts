import { spawn } from "node:child_process"
import { once } from "node:events"
import { type AddressInfo, createServer } from "node:net"
import { expect, it } from "vitest"
import { killOnHang } from "../infra/vitest/hangs.ts"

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
