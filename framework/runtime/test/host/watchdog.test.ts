import { runUserCode, supervise } from "@lockstep/actor"
import { expect, it, onTestFinished } from "vitest"
import { type Watched, watchdog } from "../../src/watchdog/watchdog.ts"

const SITE = { kind: "command", isDeterministic: false, type: "A", key: "a", member: "add" } as const

it("limits the work that a large batch leaves behind, but not the engine's work after its calls", async () => {
  const reports = new Int32Array(new SharedArrayBuffer(4))
  const partition: Watched = {
    cpuMsMax: 50,
    endsProcess: false,
    hasLeftWork: false,
    hosts: () => false,
    saveProof() {},
    record() {},
    report: () => void Atomics.add(reports, 0, 1),
  }
  watchdog.add(partition)
  onTestFinished(() => watchdog.remove(partition))
  const isReportedWithin = (cpuMs: number): boolean => {
    const start = process.threadCpuUsage()
    Atomics.store(reports, 0, 0)
    while (Atomics.load(reports, 0) === 0 && process.threadCpuUsage(start).user < cpuMs * 1000);
    return Atomics.load(reports, 0) > 0
  }
  const afterBatch = <Result>(engine: () => Result): Result =>
    supervise(console.error, () => {
      watchdog.beginCall(partition)
      for (let call = 0; call < 20; call++) runUserCode(SITE, () => undefined)
      return engine()
    })

  expect(await afterBatch(() => Promise.resolve(20_000).then(isReportedWithin))).toBe(true)
  expect(afterBatch(() => isReportedWithin(400))).toBe(false)
})
