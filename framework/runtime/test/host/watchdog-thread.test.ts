import { spawnSync } from "node:child_process"
import { expect, it } from "vitest"

const IN_CONTAINER = ["--user", "--map-root-user", "--pid", "--fork", "--kill-child"]
const lacksNamespaces = spawnSync("unshare", [...IN_CONTAINER, "true"]).status !== 0

const PROGRAM = `
import { WatchdogThread } from "${new URL("../../dist/watchdog/watchdog-thread.js", import.meta.url).href}"
const thread = new WatchdogThread(() => thread.endProcess(), console.error)
console.log(process.pid)
for (;;);`

it.skipIf(
  lacksNamespaces, // needs Linux, and the right to create namespaces
)("ends a process that is PID 1, as in a container", () => {
  const node = [process.execPath, "--input-type=module", "--eval", PROGRAM]
  const { status, stdout } = spawnSync("unshare", [...IN_CONTAINER, ...node], {
    encoding: "utf8",
    timeout: 60_000,
    killSignal: "SIGKILL",
  })
  expect({ status, stdout }).toEqual({ status: 137, stdout: "1\n" })
})

it("does not swallow the timeout of a script, and checks again afterwards", () => {
  const program = `
    import { WatchdogThread } from "${new URL("../../dist/watchdog/watchdog-thread.js", import.meta.url).href}"
    import { runWithTimeout } from "${new URL("../../dist/reports/run-with-timeout.js", import.meta.url).href}"
    let check = () => { for (const endMs = Date.now() + 1500; Date.now() < endMs; ); }
    const thread = new WatchdogThread(() => check(), console.error)
    try {
      runWithTimeout(() => { for (;;); }, 1000)
    } catch ({ code }) {
      check = () => (process.getBuiltinModule("fs").writeSync(1, code), thread.endProcess())
    }
    for (;;);`
  const options = { encoding: "utf8", timeout: 30_000, killSignal: "SIGKILL" } as const
  const { stdout, error } = spawnSync(process.execPath, ["--input-type=module", "--eval", program], options)
  expect({ stdout, error }).toEqual({ stdout: "ERR_SCRIPT_EXECUTION_TIMEOUT", error: undefined })
})
