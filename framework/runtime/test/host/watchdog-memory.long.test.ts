import { spawnSync } from "node:child_process"
import { expect, it } from "vitest"

it.each([
  { round: 0, mebibytes: 125, ending: "memory" },
  { round: 1, mebibytes: 125, ending: "finished" },
  { round: 1, mebibytes: Infinity, ending: "memory" },
  { round: 8, mebibytes: 175, ending: "finished" },
  { round: 8, mebibytes: Infinity, ending: "memory" },
])(
  "in round $round, an execution that takes $mebibytes MiB of 256 ends with $ending",
  ({ round, mebibytes, ending }) => {
    const program = `
    import { writeSync } from "node:fs"
    import { setTimeout } from "node:timers/promises"
    import { watchdog } from "${new URL("../../dist/watchdog/watchdog.js", import.meta.url).href}"
    const report = ({ cause }) => writeSync(1, cause)
    const partition = { cpuMsMax: 60_000, round: ${round}, endsProcess: true, saveProof() {}, record() {}, report }
    watchdog.add(partition)
    await setTimeout(200)
    watchdog.beginExecution(partition)
    const pages = []
    while (pages.length < 8 * ${mebibytes}) pages.push(new Array(16384).fill(0.5).map((_, i) => Math.sin(i)))
    writeSync(1, "finished")`
    const flags = [
      "--max-old-space-size=256",
      "--max-semi-space-size=1",
      "--input-type=module",
      "--eval",
      program,
    ]
    expect(spawnSync(process.execPath, flags, { encoding: "utf8" }).stdout).toBe(ending)
  },
)

it("stops a short loop that fills the heap after V8 has optimised it", () => {
  const program = `
  import { writeSync } from "node:fs"
  import { setTimeout } from "node:timers/promises"
  import { watchdog } from "${new URL("../../dist/watchdog/watchdog.js", import.meta.url).href}"
  const report = ({ cause }) => writeSync(1, cause)
  const partition = { cpuMsMax: 60_000, endsProcess: true, saveProof() {}, record() {}, report }
  watchdog.add(partition)
  await setTimeout(200)
  watchdog.beginExecution(partition)
  function fill() { const pages = []; for (;;) pages.push(new Array(1000)) }
  fill()`
  const flags = ["--max-old-space-size=1024", "--input-type=module", "--eval", program]
  expect(spawnSync(process.execPath, flags, { encoding: "utf8" }).stdout).toBe("memory")
})
