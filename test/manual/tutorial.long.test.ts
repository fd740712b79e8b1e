// Follows the tutorial from this clone, and then rehearses the deployment of its ledger on this machine.
import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { findServerBinary } from "@lockstep/nats"
import { afterAll, beforeAll, expect, it, onTestFinished } from "vitest"
import { freePorts, shell, start } from "../e2e/terminal.ts"
import { blocksOf } from "../hosts/guide.ts"
import { buildPackage } from "../package.ts"
import { root, Source } from "../source.ts"
import { codeBlocksOf } from "./markdown.ts"

const PATIENTLY = { timeout: 120_000 }
/** The ports that the pages name. They may be taken on this machine. */
const PORTS = [4222, 8080, 4301, 4302, 4303, 6301, 6302, 6303]
const free = await freePorts(PORTS.length)

const folder = mkdtempSync(join(tmpdir(), "lockstep-tutorial-"))
const project = join(folder, "ledger")
const tutorial = codeBlocksOf(new Source("docs/guides/tutorial.md").lines)

beforeAll(async () => {
  await buildPackage()
  await shell(root, `dist/cli.js init ${project}`) // the file that npx runs in a clone
  await shell(project, "npm install --prefer-offline --no-audit")
  write("package.json", readFileSync(join(project, "package.json"), "utf8"))
  for (const file of blocks("ts file")) write(/^\/\/ (\S+)/.exec(file)?.[1] ?? "", file)
}, 480_000)
afterAll(() => rmSync(folder, { recursive: true, force: true }), 60_000)

it("has files that compile, and a test that passes", async () => {
  await shell(project, "npm run typecheck")
  expect(await shell(project, "npm test")).toMatch(/pass 1\n.*fail 0/)
})

it("prints what its terminals show, also after a replica was killed", async () => {
  const steps = blocks("console").flatMap((block) => block.split(/^\$ /m).slice(1))
  expect(steps.length).toBeGreaterThan(5)
  await using dev = start(project, "npm run dev")
  await expect.poll(dev.output, PATIENTLY).toContain("Ready in")
  for (const [command = "", ...shown] of steps.map((step) => step.trim().split("\n"))) {
    const printed = await shell(project, `export no_proxy='*'; ${onFreePorts(command)}`)
    expect({ command, printed: printed.trim() }).toEqual({ command, printed: shown.join("\n") })
  }
  await expect.poll(dev.output, PATIENTLY).toMatch(/Replica r\d exited/)
})

it("renders the archives that its last step installs", async () => {
  await shell(project, `set -e\n${blocks("sh").find((block) => block.includes("render systemd"))}`)
  expect(await shell(project, "tar -tzf deploy/a.example.tar.gz")).toContain("lockstep-ledger/install")
  expect(globSync(["keys/caller-app.key", "ca.pem"], { cwd: project })).toHaveLength(2)
})

it("can be rehearsed on one machine, with keys and TLS", async () => {
  const rehearsal = join(project, "rehearsal")
  const [script = "", commands] = blocksOf("deploy", "Rehearse on one machine")
  mkdirSync(rehearsal)
  write("rehearsal/lockstep.yaml", blocksOf("deploy", "Rehearse on one machine", "yaml").join())
  write("rehearsal/start.sh", script)
  onTestFinished(async () => void (await shell(rehearsal, "kill -KILL $(cat *.pid)")))
  await shell(rehearsal, `set -e; PATH=${dirname(findServerBinary())}:$PATH\n${commands}`)

  const call = "npx lockstep call --manifest lockstep.yaml --caller shop Account ada"
  expect(await shell(rehearsal, `${call} deposit 100`)).toBe("100\n")
  await expect(shell(rehearsal, `${call} receive nobody 100`)).rejects.toThrow(
    "is not in the method's `allow` list",
  )
  expect(await shell(rehearsal, "npx lockstep status")).toContain("bank: healthy")
})

function blocks(info: string): ReadonlyArray<string> {
  return tutorial.filter((block) => block.info === info).map(({ lines }) => lines.join("\n"))
}

function write(path: string, text: string): void {
  writeFileSync(join(project, path), onFreePorts(text))
}

function onFreePorts(text: string): string {
  return text.replaceAll(/\b\d{4}\b/g, (number) => String(free[PORTS.indexOf(Number(number))] ?? number))
}
