import { cpSync, rmSync } from "node:fs"
import { openConnection, readFsyncSettings } from "@lockstep/nats"
import { describe, expect, it, vi } from "vitest"
import { generateMissingKeys } from "../src/keys/keys.ts"
import { connectionOptionsOf } from "../src/keys/operator.ts"
import { natsAccountsOf, natsPermissionsOf } from "../src/keys/permissions.ts"
import { formatPermissions } from "../src/keys/print-permissions.ts"
import { readManifest } from "../src/manifest/read.ts"
import { manifestText, startClosed } from "./closed.ts"
import { hostCounter } from "./hosted-counter.ts"
import { Project } from "./program.ts"

const BASE = { ...JSON.parse(manifestText([4222, 6222])), tls: undefined }
const JSON_FORMAT = { format: "json", systemAccount: "SYS" } as const

async function manifestWithKeys(project: Project, changes: object) {
  project.write("lockstep.yaml", JSON.stringify({ ...BASE, ...changes }))
  const manifest = readManifest(project.path("lockstep.yaml"))
  await generateMissingKeys(manifest)
  return manifest
}

describe("two projects on one cluster", { timeout: 60_000 }, () => {
  it("keep their data apart, although all their names are equal", async () => {
    await using owner = await startClosed()
    await using ours = await hostCounter(owner.manifest)
    using project = new Project()
    const tls = { ca: owner.project.path("ca.pem") }
    const guest = await manifestWithKeys(project, { log: owner.manifest.log, tls, existingCluster: {} })
    owner.project.write("guest.json", formatPermissions(guest, JSON_FORMAT))
    owner.manifest.guests.push("guest.json")
    await owner.reload({})
    const operator = { ...connectionOptionsOf(guest, "operator"), name: "guest" }
    // A reload rejects the clients that are logging in at that moment, so connect before the next one.
    await using listener = await vi.waitFor(() => openConnection(operator), { timeout: 10_000 })
    await owner.reload({}) // nats-server activates a new account's imports only at the next reload
    await expect.poll(() => readFsyncSettings(listener), { timeout: 10_000 }).toBeDefined()
    await using theirs = await hostCounter(guest)
    const heard: Array<string> = []
    for (const subject of ["answer.main.>", "_INBOX.operator.>"])
      listener.subscribe(subject, (one) => heard.push(one))
    await listener.flush()
    await using ourShop = await ours.caller()
    await using ourOperator = await openConnection(owner.as("operator"))
    await ourOperator.nats.request("$JS.API.STREAM.NAMES")
    expect(await ourShop.counter.add(5)).toBe(5)
    await listener.flush()
    expect(heard).toEqual([])
    await using theirShop = await theirs.caller()
    expect([await theirShop.counter.add(1), await ourShop.counter.add(5)]).toEqual([1, 10])
    expect([...ours.forbidden, ...theirs.forbidden]).toEqual([])
  })

  it("are refused if an account's name or keys are taken, or a file is unusable", async () => {
    using owner = new Project({ "text.json": "Account LOCKSTEP_main needs:" })
    using guest = new Project()
    const guests = ["a.json", "a.json", "copied.json", "password.json", "text.json", "absent.json"]
    const manifest = await manifestWithKeys(owner, { guests })
    const print = async (file: string, existingCluster: object): Promise<void> =>
      owner.write(file, formatPermissions(await manifestWithKeys(guest, { existingCluster }), JSON_FORMAT))
    await print("a.json", {})
    await print("password.json", { account: "B", login: "password" })
    cpSync(owner.path("keys"), guest.path("keys"), { recursive: true })
    await print("copied.json", { account: "C" })
    expect(() => natsAccountsOf(manifest)).toThrow(
      /invalid.*\n.*a.json names the account LOCKSTEP_main, which is taken.*\n.*copied.json shares keys.*\n.*password.json logs in with password.*\n.*text.json is not the output.*\n.*absent.json cannot be read/,
    )
  })
})

describe("permissions", () => {
  it("cover each group's own streams, and a replica only in the groups that list it", async () => {
    using project = new Project()
    const manifest = await manifestWithKeys(project, {
      groups: { carts: { partitions: 2, replicas: ["r1"] } },
    })
    const streamsOf = (holder: `replica-${string}`) =>
      natsPermissionsOf(manifest)
        .get(holder)
        ?.publish.flatMap((subject) => /CONSUMER\.CREATE\.([^.]+)/.exec(subject)?.[1] ?? [])
    const all = ["LOG_main_0", "SEED_main", "LOG_carts_0", "LOG_carts_1", "SEED_carts"]
    expect((["replica-r0", "replica-r1", "replica-surge"] as const).map(streamsOf)).toEqual([
      all.slice(0, 2),
      all,
      all,
    ])
    expect(JSON.stringify(natsPermissionsOf(manifest).get("replica-r0"))).not.toContain("carts")
  })

  it("leave out surge in a project that has no key for it and cannot issue one", async () => {
    using project = new Project()
    const manifest = await manifestWithKeys(project, {})
    for (const file of ["replica-surge.key", "replica-surge.pub", "authority.key"])
      rmSync(project.path(`keys/${file}`))
    expect(await generateMissingKeys(manifest)).toEqual([])
    expect(JSON.stringify(natsAccountsOf(manifest))).not.toContain("surge")
  })
})
