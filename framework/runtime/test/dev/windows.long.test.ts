import { execFile } from "node:child_process"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { promisify } from "node:util"
import { findServerBinary } from "@lockstep/nats"
import { expect, it, onTestFinished } from "vitest"

const pathOf = (path: string): string => join(import.meta.dirname, path)

it("a server, journals and checkpoints work within the limits of Windows", async ({ skip }) => {
  skip(process.platform !== "linux", "the imitation of Windows needs /proc")
  const folder = mkdtempSync(join(tmpdir(), "lockstep-windows-"))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const preloads = [
    "../../../../infra/scripts/ts-hooks.mjs",
    "../../../nats/test/dev-server/like-windows.mjs",
  ]
  const options = ["--conditions=@lockstep/source", ...preloads.map((path) => `--import=${pathOf(path)}`)]
  const env = { ...process.env, NATS_SERVER: findServerBinary() }
  const args = [...options, pathOf("windows-program.ts"), folder]
  const { stdout } = await promisify(execFile)(process.execPath, args, { env, timeout: 50_000 })
  expect(stdout).toBe("1 1\n2 2\n")
}, 60_000)
