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
