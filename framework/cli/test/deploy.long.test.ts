import { spawn } from "node:child_process"
import { once } from "node:events"
import { chmodSync, readFileSync, rmSync } from "node:fs"
import { join } from "node:path"
import { expect, it } from "vitest"
import { readManifest } from "../src/manifest/read.ts"
import { counter, Deployed, Load } from "./deployed.ts"
import { PROGRAM } from "./program.ts"
import { writeManifest } from "./supervisor.ts"

const GUIDE = readFileSync(join(import.meta.dirname, "../../../docs/operating/deploy.md"), "utf8")
const blocks = (language: string) =>
  [...GUIDE.matchAll(new RegExp(`^\`\`\`${language}\n(.*?)\n\`\`\`$`, "gms"))].map(([, code = ""]) => code)
const [FOUR_COMMANDS = "", REPLACE = "", UPGRADE = ""] = blocks("sh")

/**
 * Runs a code block of the guide in a shell and returns stdout. The test's supervisor replaces systemctl and
 * ssh.
 */
async function type(group: Deployed, block: string): Promise<string> {
  const { project, supervisor } = group
  const tools = { npx: `shift; exec "${process.execPath}" "${PROGRAM}" "$@"`, ssh: 'echo "$@"' }
  for (const [name, script] of Object.entries(tools)) {
    project.write(`bin/${name}`, `#!/bin/sh\n${script}\n`)
    chmodSync(project.path(`bin/${name}`), 0o755)
  }
  let [stdout, stderr] = ["", ""]
  for (const line of block.split("\n")) {
    if (line.startsWith("systemctl enable")) {
      supervisor.start()
      continue
    }
    const child = spawn(line, { shell: true, cwd: project.folder, env: { PATH: project.path("bin") } })
    child.stdout.on("data", (text) => (stdout += text))
    child.stderr.on("data", (text) => (stderr += text)).on("data", (text) => void group.obey(String(text)))
    if ((await once(child, "close"))[0] !== 0) throw new Error(`${line}: ${stdout}${stderr}`)
  }
  return stdout
}

/** A slow migration: ten million iterations per actor. */
const MIGRATED = {
  fields: "total = 0; proof = 0",
  add: "return (this.total += amount)",
  version: `version: 2, migrations: { 1: ({ value }) => {
    let proof = 1
    for (let i = 0; i < 1e7; i++) proof = Math.imul(proof, 31) ^ i
    return { total: value, proof }
  } }`,
}

it(
  "deploys by the guide, and fails no call during replacements and an upgrade",
  { timeout: 800_000 },
  async ({ annotate }) => {
    await using group = new Deployed()
    const { project, supervisor } = group
    project.write("guide.yaml", blocks("yaml").join())
    expect(readManifest(project.path("guide.yaml")).replicas).toHaveLength(3)
    const manifest = await writeManifest(project, { partitions: 2 })
    expect(await type(group, FOUR_COMMANDS)).toContain("create group bank")
    await using caller = await group.caller()
    await using load = new Load(caller.add)
    await load.round()

    // A replica dies. Its replacement first starts with the wrong build.
    await supervisor.stop("replica-r2", "SIGKILL")
    const replicas = manifest.replicas.map((one) => (one.name === "r2" ? { ...one, name: "r3" } : one))
    await group.render({ ...manifest, replicas })
    supervisor.reload()
    project.write("actors.js", counter({ add: "return 0" }))
    supervisor.start("replica-r3")
    expect(await project.run("apply")).toMatchObject({
      code: 3,
      stdout: "",
      stderr: expect.stringContaining("r3 runs build"),
    })
    await load.round()
    await supervisor.stop("replica-r3", "SIGKILL")
    project.write("actors.js", counter())
    supervisor.start("replica-r3")
    expect(await type(group, REPLACE)).toBe("change the voters: add r3, remove r2\n".repeat(2))

    // A server dies and loses its disk.
    await supervisor.stop("server-n1", "SIGKILL")
    rmSync(project.path("data/bank/server-n1"), { recursive: true })
    await load.round()
    supervisor.start("server-n1")
    expect(await group.succeed("apply")).toBe("")

    // Upgrade to a build with an undeclared change of behaviour.
    using hiding = group.upgrade(
      counter({ add: "return (this.value += amount) + (this.value > 2 ? 0.5 : 0)" }),
      "--watch",
      "60",
    )
    expect(await hiding.ended).toMatchObject({
      code: 3,
      stderr: expect.stringMatching(
        /entry +\d+ of partition \d\n +actor +Counter "k\d-\d+"\n +method +add\n +voted +(\d+)\n +new +\1\.5\n/,
      ),
    })
    expect(group.restarts).toEqual([])

    // Upgrade to a correct build. The command is killed after the first replica has restarted.
    load.longestMs = 0
    using killed = group.upgrade(
      counter(MIGRATED),
      "--restart",
      "test {replica} = r0 && echo Restart r0 || kill -9 $PPID",
    )
    expect(await killed.ended).toMatchObject({ code: null })
    expect(await type(group, UPGRADE)).toMatch(
      /add: 0 of \d+ differ\nrestart r1\nrestart r3\nbank runs build/,
    )
    await load.round()
    expect(group.restarts).toEqual(["r0", "r1", "r3"])
    expect(load.failures).toEqual([])
    await annotate(
      `${load.calls} calls; the longest during the upgrade took ${Math.round(load.longestMs)} ms`,
    )
  },
)
