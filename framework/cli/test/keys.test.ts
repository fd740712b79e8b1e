import { execFileSync } from "node:child_process"
import { chmodSync, globSync, readFileSync, rmSync, statSync, copyFileSync } from "node:fs"
import { describe, expect, it } from "vitest"
import { generateMissingKeys } from "../src/keys/keys.ts"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { natsAccountsOf } from "../src/keys/permissions.ts"
import { readManifest } from "../src/manifest/read.ts"
import { manifestText } from "./closed.ts"
import { Project } from "./program.ts"

const MANIFEST = manifestText([4222, 6222])
const SECRET = /\bSU[A-Z2-7]{56}|PRIVATE KEY/
const manifestOf = (project: Project) => readManifest(project.path("lockstep.yaml"))

function filesOf(project: Project): Record<string, string> {
  const names = globSync(["keys/*", "ca.pem"], { cwd: project.folder })
  return Object.fromEntries(names.map((name) => [name, readFileSync(project.path(name), "utf8")]))
}

async function withKeys(): Promise<Project> {
  const project = new Project({ "lockstep.yaml": MANIFEST })
  await generateMissingKeys(manifestOf(project))
  return project
}

describe("lockstep keys", { timeout: 60_000 }, () => {
  it("hides secrets from other users, git and its output, and changes none on a second run", async () => {
    using project = new Project({ "lockstep.yaml": MANIFEST })
    const { code, stdout, stderr } = await project.run("keys")
    const files = filesOf(project)
    expect([code, stdout.trim().split("\n").toSorted()]).toEqual([0, Object.keys(files).toSorted()])
    expect(stderr + JSON.stringify(natsAccountsOf(manifestOf(project)))).not.toMatch(SECRET)
    const secrets = Object.keys(files).filter((name) => SECRET.test(files[name] ?? ""))
    const modes = () => new Set(secrets.map((name) => statSync(project.path(name)).mode & 0o777))
    expect(modes()).toEqual(new Set([0o600]))
    const git = (...args: Array<string>) => execFileSync("git", args, { cwd: project.folder }).toString()
    git("init", "-q")
    expect(
      git("check-ignore", ...Object.keys(files))
        .trim()
        .split("\n"),
    ).toEqual(secrets)
    chmodSync(project.path("keys/operator.key"), 0o644)
    expect(await project.run("keys")).toMatchObject({ code: 0, stdout: "" })
    expect([filesOf(project), modes()]).toEqual([files, new Set([0o600])])
  })

  it("has its operator's key checked by the commands that use it", async () => {
    using project = await withKeys()
    copyFileSync(project.path("keys/caller-shop.key"), project.path("keys/operator.key"))
    expect(await project.run("status")).toMatchObject({
      code: 3,
      stderr: expect.stringContaining("holds the key of caller-shop, not that of operator"),
    })
  })

  it("rotates and retires only the named key", async () => {
    using project = await withKeys()
    expect(await project.run("keys", "--rotate", "shop")).toEqual({
      code: 0,
      stdout: "keys/caller-shop.key\nkeys/caller-shop.pub\n",
      stderr: expect.stringContaining("--retire shop"),
    })
    expect(await project.run("keys", "--retire", "shop")).toMatchObject({
      code: 0,
      stdout: "keys/caller-shop.pub\n",
    })
    expect(await project.run("keys", "--rotate", "shoq")).toEqual({
      code: 2,
      stdout: "",
      stderr: expect.stringContaining("caller-shop"),
    })
  })

  it("follows manifest changes, and does not regenerate a secret that was handed out", async () => {
    using project = await withKeys()
    rmSync(project.path("keys/caller-shop.key"))
    project.write("lockstep.yaml", MANIFEST.replace("r2", "r3").replace("127.0.0.1", "::1"))
    const names = ["replica-r3.key", "replica-r3.pub", "server-n0.key", "server-n0.pem"]
    expect(await generateMissingKeys(manifestOf(project))).toEqual(
      names.map((name) => project.path(`keys/${name}`)),
    )
    expect(await generateMissingKeys(manifestOf(project))).toEqual([])
  })

  it.each([
    ["keys/authority.key", "shop"],
    ["keys/ca.key", "n0"],
    ["ca.pem", "shop"],
  ])("changes nothing if %s is lost", async (lost, rotate) => {
    using project = await withKeys()
    rmSync(project.path(lost))
    const files = filesOf(project)
    await expect(generateMissingKeys(manifestOf(project), { rotate })).rejects.toMatchObject({
      kind: "refused",
      message: expect.stringContaining(lost),
    })
    expect(filesOf(project)).toEqual(files)
  })

  it("refuses a file that holds another holder's key", async () => {
    using project = await withKeys()
    project.write("keys/replica-r0.key", readFileSync(project.path("keys/replica-r1.key")))
    await expect(generateMissingKeys(manifestOf(project))).rejects.toThrow(
      "replica-r0.key cannot be used: it holds the key of replica-r1",
    )
  })

  it.each([operatorConnectionOptionsOf, natsAccountsOf])(
    "is suggested by %o if the keys are missing",
    (needs) => {
      using project = new Project({ "lockstep.yaml": MANIFEST })
      expect(() => needs(manifestOf(project))).toThrow(expect.objectContaining({ next: "lockstep keys" }))
    },
  )
})
