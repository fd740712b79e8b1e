import { execFile } from "node:child_process"
import { promisify } from "node:util"
import { expect, it } from "vitest"

// The report takes long, as it does on a busy machine. The call "ends" stops by itself just after the report.
const PROGRAM = `
import { Trial } from "${new URL("../../dist/watchdog/trial.js", import.meta.url).href}"
import { runUserCode } from "${new URL("../../../actor/dist/index.js", import.meta.url).href}"
const reports = new Int32Array(new SharedArrayBuffer(4))
class SlowTrial extends Trial {
  report(overrun) {
    super.report(overrun)
    for (const end = Date.now() + 200; Date.now() < end;);
    reports[0] = 1
  }
}
for (const member of ["loops", "ends"]) {
  using trial = new SlowTrial(50)
  reports[0] = 0
  try {
    trial.run(() => runUserCode({ kind: "command", type: "A", member }, () => {
      while (member === "loops" || Atomics.load(reports, 0) === 0);
    }))
  } catch (error) {
    console.log(error.message.split("\\n")[0])
  }
}`

it("interrupts one stuck call after another, however long the watchdog's check takes", async () => {
  const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", PROGRAM], {
    timeout: 60_000,
    killSignal: "SIGKILL",
  })
  expect(stdout).toBe("A.loops took more than 50 ms of CPU time\nA.ends took more than 50 ms of CPU time\n")
})
