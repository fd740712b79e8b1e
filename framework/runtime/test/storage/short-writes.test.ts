import { execFileSync, spawnSync } from "node:child_process"
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { afterAll, describe, expect, it } from "vitest"

const HAS_PRLIMIT = spawnSync("prlimit", ["--version"]).status === 0
const folder = mkdtempSync(join(tmpdir(), "lockstep-short-"))
afterAll(() => rmSync(folder, { recursive: true }))

describe.skipIf(
  !HAS_PRLIMIT, // needs prlimit from util-linux
)("if the disk takes only a part of a write", () => {
  it("replacing a file fails, and leaves the old contents", () => {
    writeFileSync(join(folder, "file"), "old")
    const code = `fillDisk(4); storage.replaceFileAtomically("file", "the new contents")`
    expect(() => run("synced.ts", code)).toThrow("EFBIG")
    expect(readFileSync(join(folder, "file"), "utf8")).toBe("old")
  })

  it("beginning a probation fails", () => {
    const code = `fillDisk(4); new storage.ProbationMarker("r0.trial").begin()`
    expect(() => run("probation-marker.ts", code)).toThrow("EFBIG")
  })

  it("a trail names no entry, rather than a mix of two, until a write succeeds", () => {
    const code = `
      const open = () => new storage.TrailFile(".", { group: "g", partition: 0, replica: "r0", logId: "l" })
      const trail = open()
      trail.write({ seq: 1999 })
      fillDisk('{"logId":"l","seq":2'.length)
      trail.write({ seq: 2000 })
      console.log(open().found?.seq)
      fillDisk("unlimited")
      trail.write({ seq: 2001 })
      console.log(open().found?.seq)`
    expect(run("trail-file.ts", code)).toBe("undefined\n2001\n")
  })
})

/** Runs `code` in a new process, where `storage` is the module, and `fillDisk(bytes)` limits the size of files. */
function run(module: string, code: string): string {
  const program = `
    import { execFileSync } from "node:child_process"
    import * as storage from "${new URL(`../../src/storage/${module}`, import.meta.url).href}"
    const fillDisk = (bytes) => execFileSync("prlimit", ["--pid=" + process.pid, "--fsize=" + bytes + ":"])
    ${code}`
  const hooks = new URL("../../../../infra/scripts/ts-hooks.mjs", import.meta.url).href
  const flags = ["--conditions=@lockstep/source", "--import", hooks, "--input-type=module"]
  const env = { ...process.env, FORCE_COLOR: "0" }
  return execFileSync(process.execPath, flags, { cwd: folder, env, input: program, stdio: "pipe" }).toString()
}
