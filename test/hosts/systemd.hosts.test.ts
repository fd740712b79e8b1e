import { mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { afterAll, beforeAll, beforeEach, describe, expect, it } from "vitest"
import { Bank } from "./bank.ts"
import { blocksOf } from "./guide.ts"
import { type Host, Lab } from "./lab.ts"
import { Load } from "./load.ts"

const HOSTS = ["a.example", "b.example", "c.example"]
const SERVERS = HOSTS.map((host) => `nats://${host}:4222`)
const DATA = "/var/lib/lockstep"
/** A setting for all of a host's Lockstep units. */
const SLOW_START = "/etc/systemd/system/lockstep-.service.d/slow-start.conf"
const PATIENT = { timeout: 120_000, interval: 1000 }

const folder = mkdtempSync(join(tmpdir(), "lockstep-bank-"))
const lab = new Lab(HOSTS)
let bank: Bank
let load: Load

beforeAll(async () => {
  await lab.start()
  bank = await Bank.install(folder)
})

afterAll(async () => {
  load?.[Symbol.dispose]()
  await lab[Symbol.asyncDispose]()
  rmSync(folder, { recursive: true })
})

describe("a project of two groups under systemd, operated by the guides", () => {
  let failedStep: string | undefined
  beforeEach(({ task, onTestFailed, skip }) => {
    skip(failedStep !== undefined, `each step builds on the last, and "${failedStep}" failed`)
    onTestFailed(() => void (failedStep = task.name))
  })

  it("installs, and a second installation restarts no server or replica", async () => {
    bank.writeManifest("deploy")
    const output = await follow("deploy", "Install")
    expect(output).toContain("Groups bank, bank-primary-backup match the manifest and are ready.")
    load = await Load.start(bank, SERVERS, lab.atDesk)
    const before = lab.hosts.map(mainProcessesOf)
    await follow("deploy", "Install")
    expect(lab.hosts.map(mainProcessesOf)).toEqual(before)
    expect(await follow("deploy", "Check the deployment")).toContain("bank-primary-backup: healthy")
    expect((await load.period()).failures).toEqual([])
  })

  it("passes a setting and a secret, keeps the secret out of the journal, and replaces it", async () => {
    expect(await load.mail()).toBe("https://mail.example first-mail-token")
    const visible = () =>
      lab.hosts.map((host) => host.run("journalctl -o cat; systemctl show 'lockstep-*'")).join()
    await expect.poll(visible, PATIENT).toContain("mail token [secret MAIL_TOKEN]")
    expect(visible()).not.toContain("first-mail-token")
    bank.write("keys/MAIL_TOKEN.secret", "second-mail-token")
    expect(await follow("deploy", "Install")).toContain("MAIL_TOKEN has a new value")
    for (const host of lab.hosts) await restart(host, "replica")
    expect(await load.mail()).toBe("https://mail.example second-mail-token")
  })

  it("serves through a reboot of each host, and recovers from a crash of all", async ({ annotate }) => {
    for (const host of lab.hosts) {
      await host.powerOff()
      await load.progress()
      await host.boot()
      await waitUntilHealthy()
    }
    const { summary, failures } = await load.period()
    await annotate(`longest calls during the reboots: ${summary}`)
    expect(failures).toEqual([])
    await Promise.all(lab.hosts.map((host) => host.crash()))
    await Promise.all(lab.hosts.map((host) => host.boot()))
    await waitUntilHealthy()
    await load.period()
  })

  it("waits for data disks that are mounted late", async () => {
    await Promise.all(lab.hosts.map((host) => host.powerOff()))
    for (const host of lab.hosts) moveDataToLateDisk(host)
    await Promise.all(lab.hosts.map((host) => host.boot()))
    await waitUntilHealthy()
    await load.period()
    // The host's mounts are invisible from here, so this is the folder beneath the disk.
    for (const host of lab.hosts) expect(readdirSync(host.path(DATA))).toEqual([])
  })

  it("adds a server and removes it, and then serves without one of the others", async () => {
    const manifest = bank.read("lockstep.yaml")
    const added = "    - { name: n3, host: a.example, zone: d, port: 4223, routePort: 6223 }"
    bank.write("lockstep.yaml", manifest.replace(/^replicas:/m, `${added}\n$&`))
    await follow("deploy", "Install")
    bank.write("lockstep.yaml", manifest)
    expect(await follow("membership", "Remove a server")).toContain("remove server n3")
    expect(await follow("deploy", "Install")).toContain("server-n3 was removed")
    lab.hosts[1]?.run("systemctl stop lockstep-bank-server-n1")
    await load.progress()
    const { output } = await lab.try(bank.folder, "npx lockstep doctor")
    expect(output).toContain("server n1 does not respond")
    expect(output).not.toMatch(/server n3|no metadata leader/)
    lab.hosts[1]?.run("systemctl start lockstep-bank-server-n1")
    await waitUntilHealthy()
    expect((await load.period()).failures).toEqual([])
  })

  it("rotates keys without failing a call", async () => {
    for (const heading of ["Issue the new key", "Retire the old key"]) {
      // The guide rotates r0's key. Rotate the keys of the other replicas and of the truncation service too.
      const [first = "", ...rest] = blocksOf("security", heading).join("\n").split("\n")
      const all = ["r0", "r1", "r2", "operator"].map((holder) => first.replace(/r0$/, holder))
      await lab.run(bank.folder, [...all, ...rest].join("\n"))
      await load.progress()
    }
    expect((await load.period()).failures).toEqual([])
  })

  it("rotates the CA without failing a call, although a server restarts after each step", async () => {
    const before = bank.read("ca.pem").trim()
    for (const [i, host] of lab.hosts.entries()) {
      const step = ["trust", "issue", "retire"][i]
      await lab.run(bank.folder, [`STEP=${step}`, ...blocksOf("security", "Rotate the CA")].join("\n"))
      await restart(host, "server")
    }
    expect(bank.read("ca.pem")).not.toContain(before)
    expect((await load.period()).failures).toEqual([])
  })

  it("never runs a build that the gate has refused, even after reboots", async () => {
    bank.writeCode({ note: "refused", factor: 2 })
    const { code, output } = await lab.try(bank.folder, blocksOf("upgrade", "Upgrade to new code").join("\n"))
    expect({ code, output }).toEqual({ code: 3, output: expect.stringContaining("method  deposit") })
    await Promise.all(lab.hosts.map((host) => host.powerOff()))
    await Promise.all(lab.hosts.map((host) => host.boot()))
    await waitUntilHealthy()
    await load.period()
    expect(await load.notes()).toEqual(["first"])
  })

  it("makes scheduled backups while that build is staged, and stops when the manifest says so", async () => {
    const manifest = bank.read("lockstep.yaml")
    const schedule = blocksOf("deploy", "Schedule backups", "yaml")
      .join()
      .replace("6h, keep: 28", "1min, keep: 1")
    bank.write("lockstep.yaml", manifest + schedule)
    await installArchives()
    const [first] = /\S+\.backup$/m.exec(await follow("deploy", "Schedule backups")) ?? []
    const onlyAnother = new RegExp(`^(?!${first})\\S+\\.backup$`)
    await expect.poll(() => lab.hosts[0]?.run("ls /var/backups/bank"), PATIENT).toMatch(onlyAnother)
    await waitUntilHealthy()
    bank.write("lockstep.yaml", manifest)
    await installArchives()
    expect(lab.hosts[0]?.run("systemctl list-timers; ls -R /etc/systemd/system")).not.toContain("bank-backup")
    expect((await load.period()).failures).toEqual([])
  })

  it("upgrades and rolls back without waiting for a process to start", async ({ annotate }) => {
    for (const host of lab.hosts) host.write(SLOW_START, "[Service]\nExecStartPre=/bin/sleep 15\n")
    bank.writeCode({ note: "second" })
    await load.period()
    const output = await follow("upgrade", "Upgrade to new code")
    const { summary, failures } = await load.period()
    await annotate(`longest calls during the upgrade: ${summary}`)
    expect({ failures, notes: await load.notes() }).toEqual({ failures: [], notes: ["second"] })
    expect(output).toContain("bank runs build")

    for (const host of lab.hosts) rmSync(host.path(SLOW_START))
    const [, previous] = /The previous release was (\w+)/.exec(output) ?? []
    await lab.run(bank.folder, [`PREVIOUS=${previous}`, ...blocksOf("upgrade", "Roll back")].join("\n"))
    expect((await load.period()).failures).toEqual([])
    expect(await load.notes()).toEqual(["first"])
    await waitUntilHealthy()
  })

  it("repairs 100 balances that a release has corrupted, and leaves all others alone", async () => {
    const keys = Array.from({ length: 120 }, (_, i) => `saver-${100 + i}`)
    const savers = ["key,balance", ...keys.map((key, i) => `${key},${500 + i}`)]
    bank.write("savers.csv", savers.join("\n"))
    await lab.run(bank.folder, "npx lockstep import savers.csv --class Account")
    await follow("backup", "Make a backup")
    // Nobody calls the faulty method while the gate watches.
    bank.writeCode({ fee: 1000 })
    await follow("upgrade", "Upgrade to new code")
    await load.charge(keys.slice(0, 100))
    bank.writeCode({})
    await lab.run(
      bank.folder,
      `${blocksOf("upgrade", "Upgrade to new code").join("\n")} --accept Account.charge`,
    )

    await follow("data", "Restore some actors from a backup")
    expect(bank.read("wrong.jsonl").trim().split("\n")).toHaveLength(100)
    const query = "select key, balance from Account where key like 'saver-%' order by key"
    await lab.run(bank.folder, `npx lockstep sql --csv "${query}" >repaired.csv`)
    expect(bank.read("repaired.csv").trim().split(/\r?\n/)).toEqual(savers)
    expect((await load.period()).failures).toEqual([])
    await waitUntilHealthy()
  })

  it("makes a backup under load, loses every disk, and restores the backup", async () => {
    const before = await load.acknowledged()
    await follow("backup", "Make a backup")
    await load.progress()
    const after = await load.stop()
    await replaceHosts()
    const refused = await lab.try(bank.folder, "npx lockstep apply")
    expect(refused).toEqual({ code: 3, output: expect.stringContaining("lockstep restore") })
    await follow("backup", "Restore after the loss of every disk")
    load = await Load.start(bank, SERVERS, lab.atDesk)
    for (const [account, cents] of Object.entries(load.initial)) {
      expect(cents).toBeGreaterThanOrEqual(before[account] ?? Number.NaN)
      expect(cents).toBeLessThan(after[account] ?? Number.NaN)
    }
    await load.progress()
    await waitUntilHealthy()
  })

  it("restores exactly the balances of a backup that no call overlapped", async () => {
    const balances = await load.stop()
    await follow("backup", "Make a backup")
    await replaceHosts()
    await follow("backup", "Restore after the loss of every disk")
    load = await Load.start(bank, SERVERS, lab.atDesk)
    expect(load.initial).toEqual(balances)
    await load.progress()
    await load.stop()
  })
})

/** Runs the shell blocks of one section of a guide at the desk, and returns their output. */
function follow(page: string, heading: string): Promise<string> {
  return lab.run(bank.folder, blocksOf(page, heading).join("\n"))
}

async function waitUntilHealthy(): Promise<void> {
  await expect.poll(() => lab.try(bank.folder, "npx lockstep doctor"), PATIENT).toMatchObject({ code: 0 })
}

/** Replaces every host with an empty one, and installs the archives by the guide. */
async function replaceHosts(): Promise<void> {
  await lab.replaceDisks()
  await installArchives()
}

async function restart(host: Host, role: "server" | "replica"): Promise<void> {
  host.run(`systemctl restart 'lockstep-bank-${role}-*'`)
  await waitUntilHealthy()
}

async function installArchives(): Promise<void> {
  await lab.run(bank.folder, blocksOf("deploy", "Install").slice(0, -1).join("\n"))
}

function mainProcessesOf(host: Host): string {
  return host.run("systemctl show --property MainPID,NRestarts 'lockstep-*-server-*' 'lockstep-*-replica-*'")
}

/** Moves a stopped host's data to a disk that appears 8 s after boot. Booting does not wait for it. */
function moveDataToLateDisk(host: Host): void {
  renameSync(host.path(DATA), host.path("/srv/disk"))
  mkdirSync(host.path(DATA))
  host.write("/etc/fstab", `/srv/disk ${DATA} none bind,nofail,x-systemd.requires=slow-disk.service 0 0\n`)
  host.write(
    "/etc/systemd/system/slow-disk.service",
    "[Unit]\nDefaultDependencies=no\n[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/sleep 8\n",
  )
}
