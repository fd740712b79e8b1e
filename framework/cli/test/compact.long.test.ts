import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { join, relative } from "node:path"
import { pathToFileURL } from "node:url"
import { type ActorClass, connect } from "lockstep"
import { afterAll, assert, beforeAll, describe, expect, it } from "vitest"
import { collect } from "../../core/test/collect.ts"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Deployed } from "./deployed.ts"

/** The mode of each group. The class of `bank` names no group, and so belongs to the manifest's. */
const MODES = {
  bank: 'stateMachine({ faults: 1, faultModel: "byzantine" })',
  coded:
    'stateMachine({ faults: 1, faultModel: "byzantine", checkpoints: erasureCoded({ data: 2, parity: 1 }) })',
  primary: 'primaryBackup({ replication: "semi-synchronous", replicas: 3, acknowledgements: 1 })',
  sites: "multiMaster({ conflicts: lastWriteWins(), replicas: 3 })",
  ring: "leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() })",
}
const GROUPS = Object.keys(MODES)

const SOURCE = `import * as lockstep from "lockstep"
const { erasureCoded, lastWriteWins, leaderless, multiMaster, primaryBackup, stateMachine } = lockstep
function profile(group, mode) {
  class Profile {
    text = ""
    write(text) { this.text = text }
    close(context) { context.delete(); return this.text }
    read() { return this.text }
  }
  const decorate = (decorator, name) => decorator(Profile.prototype, name, Object.getOwnPropertyDescriptor(Profile.prototype, name))
  decorate(lockstep.Command(), "write")
  decorate(lockstep.Command(), "close")
  decorate(lockstep.Query({ allow: ["shop"] }), "read")
  lockstep.Replicated({ name: "Of-" + group, version: 1, mode, ...(group !== "bank" && { group }) })(Profile)
  return Profile
}
export const actors = [${Object.entries(MODES)
  .map(([group, mode]) => `profile("${group}", ${mode})`)
  .join(",\n")}]
`

interface Profile {
  write(text: string): void
  close(): string
  read(): string
}

let bank: Deployed
let actors: ReadonlyArray<ActorClass & (new () => Profile)>

const connectAs = (caller: string) =>
  connect({
    ...operatorConnectionOptionsOf(readManifest(bank.project.path("lockstep.yaml"))),
    keyFile: bank.project.path(`keys/caller-${caller}.key`),
    group: "bank",
    limits: { deadlineMs: 60_000 },
  })

/** Returns the files of all servers and replicas that contain the text. */
function filesWith(text: string): ReadonlyArray<string> {
  const data = bank.project.path("data/bank")
  const contains = (file: string): boolean => {
    try {
      return readFileSync(file).includes(text)
    } catch (cause) {
      if ((cause as NodeJS.ErrnoException).code === "ENOENT") return false
      throw cause
    }
  }
  return readdirSync(data, { recursive: true, withFileTypes: true })
    .flatMap((entry) => (entry.isFile() ? join(entry.parentPath, entry.name) : []))
    .filter(contains)
    .map((file) => relative(data, file))
}

const unitsWith = (text: string) => [...new Set(filesWith(text).map((file) => file.split("/")[0]))].toSorted()

beforeAll(async () => {
  bank = new Deployed(SOURCE)
  await bank.render({ callers: ["shop", "guest"] })
  bank.supervisor.start()
  await bank.succeed("apply")
  ;({ actors } = await import(pathToFileURL(bank.project.path("old/actors.js")).href))
}, 180_000)

afterAll(() => bank[Symbol.asyncDispose]())

describe("lockstep compact, in a signed project with a group of each mode", { timeout: 300_000 }, () => {
  it("leaves the data of deleted actors in no file of any server or replica", async () => {
    await using shop = await connectAs("shop")
    const each = <Result>(call: (one: (typeof actors)[number], group: string) => Promise<Result>) =>
      Promise.all(actors.map((one, index) => call(one, GROUPS[index] ?? "")))
    await each((one) => shop.actor(one, "staying").write("public"))
    await each((one, group) => shop.actor(one, "leaving").write(`SECRET-${group}`))
    await bank.succeed("backup", "all.backup") // makes the replicas take checkpoints
    // The last result stays in the session table.
    expect(await each((one) => shop.actor(one, "leaving").close())).toEqual(
      GROUPS.map((group) => `SECRET-${group}`),
    )
    expect(unitsWith("SECRET-bank")).toHaveLength(6)
    for (const group of GROUPS) expect(filesWith(`SECRET-${group}`)).not.toEqual([])
    expect(await bank.succeed("compact")).toBe(GROUPS.map((group) => `${group}: compacted\n`).join(""))
    expect(filesWith("SECRET")).toEqual([])
    expect(await each((one) => shop.actor(one, "staying").read())).toEqual(GROUPS.map(() => "public"))
    expect(await each((one) => collect(shop.keys(one)))).toEqual(GROUPS.map(() => ["staying"]))
    await using guest = await connectAs("guest")
    await each((one) => expect(collect(guest.keys(one))).rejects.toMatchObject({ _tag: "Forbidden" }))
  })

  it("names a replica that is down and a file that was put aside, and finishes once both are dealt with", async () => {
    await using shop = await connectAs("shop")
    const [Voting] = actors
    assert(Voting !== undefined)
    const leaving = shop.actor(Voting, "leaving")
    await leaving.write("HIDDEN")
    await bank.supervisor.stop("replica-r2")
    await leaving.close()
    const evidence = bank.project.path(
      `data/bank/${filesWith("staying").find((file) => /r0\/.*bank-0-r0.sqlite$/.test(file))}.diverged-at-3`,
    )
    writeFileSync(evidence, "")
    const { code, stdout, stderr } = await bank.project.run("compact", "--group", "bank")
    expect(stdout).toMatch(
      /^bank: incomplete\n {2}replica r2 does not respond.*\n {2}replica r0 keeps the file .*diverged-at-3.*\n$/,
    )
    expect({ code, stderr }).toEqual({
      code: 4,
      stderr: expect.stringContaining("the erasure is incomplete"),
    })
    expect(unitsWith("HIDDEN").filter((unit) => unit !== "replica-r2")).toEqual([])
    rmSync(evidence)
    bank.supervisor.start("replica-r2")
    await bank.succeed("apply") // waits for the replica
    await bank.succeed("compact", "--group", "bank")
    expect(filesWith("HIDDEN")).toEqual([])
  })

  it("erases the state from which a group was restored from the servers", async () => {
    await bank.succeed("restore", "all.backup", "--group", "sites", "--replace")
    const servers = () => unitsWith("SECRET").filter((unit) => unit?.startsWith("server"))
    expect(servers()).not.toEqual([])
    await bank.succeed("apply") // purges the seeds, which stay in the Raft logs for minutes
    // The replicas keep the files of the replaced log, and say so.
    expect((await bank.project.run("compact", "--group", "sites")).stdout).not.toContain("server")
    expect(servers()).toEqual([])
  })
})
