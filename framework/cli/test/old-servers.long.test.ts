import { execFileSync } from "node:child_process"
import { readFileSync, writeFileSync } from "node:fs"
import { findServerBinary } from "@lockstep/nats"
import { expect, it, onTestFinished, vi } from "vitest"
import { counter, Deployed } from "./deployed.ts"

it(
  "a server that can delete a log stops apply and upgrade, and fails doctor",
  { timeout: 240_000 },
  async () => {
    await using group = new Deployed()
    const { project, supervisor } = group
    await group.render()
    supervisor.start()
    await group.succeed("apply")

    await supervisor.stop("server-n2")
    vi.stubEnv("NATS_SERVER", writeOldServer(project.path("nats-server")))
    onTestFinished(() => void vi.unstubAllEnvs())
    supervisor.start("server-n2")
    const doctor = async (): Promise<string> => (await project.run("doctor")).stdout
    await expect
      .poll(doctor, { timeout: 60_000 })
      .toMatch(/failed +server versions\s+server n2 runs .* 2\.15\.1/)

    const stderr = expect.stringMatching(/server n2: .* must be 2\.15\.4 or newer.*Nothing was changed/)
    expect(await project.run("apply")).toMatchObject({ code: 3, stderr })
    const code = counter({ add: "return (this.value += 1 * amount)" })
    expect(await group.upgrade(code).ended).toMatchObject({ code: 3, stderr })
    expect(group.restarts).toEqual([])
  },
)

/** Writes a server that tells its clients version 2.15.1, but passes the check of `--version`. */
function writeOldServer(file: string): string {
  const real = findServerBinary()
  const [version = ""] = /\d\S+/.exec(execFileSync(real, ["--version"], { encoding: "utf8" })) ?? []
  const patched = readFileSync(real, "latin1").replaceAll(version, "2.15.1".padEnd(version.length, "-"))
  writeFileSync(`${file}.old`, patched, { encoding: "latin1", mode: 0o755 })
  const script = `#!/bin/sh\n[ "$1" != --version ] || exec "${real}" "$1"\nexec "$0.old" "$@"\n`
  writeFileSync(file, script, { mode: 0o755 })
  return file
}
