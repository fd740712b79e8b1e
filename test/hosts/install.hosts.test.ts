import { globSync, mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { Bank } from "./bank.ts"
import { blocksOf } from "./guide.ts"
import { type Host, Lab } from "./lab.ts"
import { Load } from "./load.ts"

const NAMES = ["a.example", "b.example", "c.example"]
const lab = new Lab(NAMES)
const [a, b, c] = lab.hosts as [Host, Host, Host] // one for each name
const folder = mkdtempSync(join(tmpdir(), "lockstep-bank-"))
let bank: Bank
let load: Load | undefined

const members = (prefix: string) => NAMES.map((host, i) => ({ name: `${prefix}${i}`, host }))
const desk = (script: string) => lab.run(folder, script)
const unit = (name: string): string => `lockstep-bank-${name}.service`
const pidsOn = (host: Host): string => host.run("systemctl show -p MainPID 'lockstep-*-[rn]?.service'")
const workingFolderOf = (host: Host, name: string): string =>
  host.run(`readlink /proc/$(systemctl show -p MainPID --value ${unit(name)})/cwd`)
const installOn = (host: Host, options = "", archive = host.name) =>
  lab.try(
    folder,
    `ssh ${host.name} 'umask 027 && tar -xz && sh lockstep-bank/install ${options}' <deploy/${archive}.tar.gz`,
  )
const builtRelease = async (): Promise<string> =>
  `/opt/bank/deploy/releases/${(await desk("npx lockstep build 2>/dev/null")).trim()}`
const CALL = "npx lockstep call --manifest lockstep.yaml --caller shop Account zoe"
const refusal = (text: string) => ({ code: 3, output: expect.stringContaining(text) })

function stopGroup(): void {
  for (const pattern of ["truncation*", "replica-*"])
    for (const host of lab.hosts) host.run(`systemctl stop 'lockstep-bank-${pattern}'`)
}

function writeManifest(changes: object = {}): void {
  const manifest = {
    group: "bank",
    actors: "actors.ts",
    data: `/srv/disk "1" %h $x/data`,
    log: { maxBytes: "64MiB", servers: members("n") },
    replicas: members("r"),
    callers: ["shop"],
    tls: { ca: "ca.pem" },
  }
  bank.write("lockstep.yaml", JSON.stringify({ ...manifest, ...changes }))
}

/** Deploys as Lockstep did before it had releases: the units are links, and run the project's folder. */
async function deployProjectFolder(): Promise<void> {
  for (const file of globSync("deploy/*/*.service", { cwd: folder })) {
    const text = bank
      .read(file)
      .replace(/^# Release: .*\nWorkingDirectory=.*$/m, "WorkingDirectory=/opt/bank")
      .replace(/\/opt\/bank\/deploy\/releases\/\w+/, "/opt/bank/caller")
    bank.write(file, text)
  }
  for (const { name } of lab.hosts) {
    const folders = [`deploy/${name}`, ...(name === c.name ? ["deploy/_operator"] : [])]
    await desk(
      `tar -c package.json node_modules caller ${folders.join(" ")} | ssh ${name} 'mkdir /opt/bank && tar -xC /opt/bank'`,
    )
    for (const one of folders)
      await desk(
        `ssh ${name} 'cd /opt/bank/${one} && systemd-sysusers "$PWD/users.conf" && systemctl enable --now "$PWD"/*.service'`,
      )
  }
}

beforeAll(async () => {
  bank = await Bank.install(folder)
  writeManifest()
})

afterAll(async () => {
  load?.[Symbol.dispose]()
  await lab[Symbol.asyncDispose]()
  rmSync(folder, { recursive: true })
})

describe("the install script, step by step", () => {
  it("refuses a folder that the units' users cannot reach", async () => {
    await lab.start()
    const home = "/root"
    await desk(`npx lockstep keys && npx lockstep render systemd --root ${home}/bank`)
    expect(await installOn(a)).toEqual(
      refusal(`cannot reach ${home}/bank/deploy/a.example, because ${home} has mode 700`),
    )
  })

  it.each([
    ["node", "echo 20.11.0", "Node 20.11.0 is too old"],
    ["node", "echo 26.1.0", "This host has Node 26.1.0, but the release"],
    ["nats-server", "echo nats-server: v2.9.30", "nats-server 2.9.30 is too old"],
    ["nats-server", "exit 127", "No nats-server was found"],
  ])("refuses a %s that answers `%s`", async (program, answer, problem) => {
    a.write(`/usr/local/sbin/${program}`, `#!/bin/sh\n${answer}\n`)
    a.run(`chmod +x /usr/local/sbin/${program}`)
    const result = await installOn(a)
    a.run(`rm /usr/local/sbin/${program}`)
    expect(result).toEqual(refusal(problem))
    expect(a.run("ls /etc/systemd/system")).not.toContain("lockstep")
  })

  it.each(["chown", "install", "mountpoint"])(
    "refuses a host without %s, which units call",
    async (program) => {
      a.run(`mv /usr/bin/${program} /tmp`)
      const result = await installOn(a)
      a.run(`mv /tmp/${program} /usr/bin`)
      expect(result).toEqual(refusal(`/bin: ${program}. No unit was changed.`))
    },
  )

  it("refuses an existing folder into which the backups could not be written", async () => {
    writeManifest({ backups: { every: "1 day", to: "/var/backups" } })
    await desk("npx lockstep render systemd --root /opt/bank")
    writeManifest()
    expect(await installOn(a)).toEqual(refusal("cannot write backups into /var/backups"))
  })

  it("refuses while a replica runs the project's folder, and starts its release on the data of a stopped group", async () => {
    await desk("npx lockstep render systemd --root /opt/bank")
    await deployProjectFolder()
    await desk("npx lockstep apply")
    await desk(`${CALL} deposit 5`)
    await desk("npx lockstep render systemd --root /opt/bank")
    expect(await installOn(b)).toEqual(refusal("replica-r1 runs no release"))
    stopGroup()
    for (const host of lab.hosts) expect(await installOn(host)).toMatchObject({ code: 0 })
    await desk("npx lockstep apply")
    expect(await desk(`${CALL} read 2>/dev/null`)).toBe("5\n")
    expect(workingFolderOf(b, "replica-r1")).toBe(await builtRelease())
    // The truncation service has moved to the first host.
    expect(a.run(`systemctl is-active ${unit("truncation")}`)).toBe("active")
    expect(
      c.run("ls /etc/systemd/system/ /etc/systemd/system/*.wants /opt/bank/deploy/_operator"),
    ).not.toMatch(/truncation|operator\.key/)
  })

  it("does the same for a release of Lockstep 0.2.0", async () => {
    const file = `${await builtRelease()}/node_modules/lockstep/package.json`
    for (const host of lab.hosts) host.run(`sed -i 's/"version": *"[^"]*"/"version": "0.2.0"/' ${file}`)
    bank.writeCode({ note: "between" })
    await desk("npx lockstep render systemd --root /opt/bank")
    expect(await installOn(a)).toEqual(refusal("too old"))
    stopGroup()
    for (const host of lab.hosts) expect(await installOn(host)).toMatchObject({ code: 0 })
    await desk("npx lockstep apply")
    const release = await builtRelease()
    expect([workingFolderOf(a, "replica-r0"), workingFolderOf(a, "truncation")]).toEqual([release, release])
  })

  it("only stages its release on hosts that run a supported one, even across a reboot", async () => {
    load = await Load.start(
      bank,
      NAMES.map((name) => `nats://${name}:4222`),
      lab.atDesk,
    )
    await load.progress()
    const [before, running] = [lab.hosts.map(pidsOn), workingFolderOf(b, "replica-r1")]
    bank.writeCode({ note: "second" })
    await desk(blocksOf("upgrade", "Upgrade to new code").slice(0, 1).join("\n"))
    expect(await installOn(b)).toEqual({ code: 0, output: expect.stringContaining("replica-r1 keeps") })
    expect(lab.hosts.map(pidsOn)).toEqual(before)
    await b.powerOff()
    await b.boot()
    await desk("npx lockstep apply")
    expect(workingFolderOf(b, "replica-r1")).toBe(running)
  })

  it("refuses the archive of another host, and a release that is not installed", async () => {
    expect(await installOn(b, "", a.name)).toEqual(refusal("was rendered for another host"))
    expect(await lab.try(folder, "ssh b.example lockstep-bank-activate r1 0123456789abcdef")).toEqual(
      refusal("is not installed"),
    )
    expect(await lab.try(folder, "ssh b.example lockstep-bank-activate r0 0123456789abcdef")).toEqual(
      refusal("has no replica-r0"),
    )
  })

  it("moves those hosts to the release in an upgrade", async () => {
    await desk(blocksOf("upgrade", "Upgrade to new code").slice(1).join("\n"))
    const release = await builtRelease()
    expect(lab.hosts.map((host, i) => workingFolderOf(host, `replica-r${i}`))).toEqual([
      release,
      release,
      release,
    ])
    expect(workingFolderOf(a, "truncation")).toBe(release)
    expect(await load?.notes()).toEqual(["second"])
    await load?.stop()
  })

  it("keeps the five newest releases, and the one in use", async () => {
    const running = workingFolderOf(a, "replica-r0")
    a.run(`touch -d 2000-01-01 ${running}/../* && touch -d 2001-01-01 ${running}`)
    a.run(
      `cd ${running}/..; for i in 1 2 3 4 5; do mkdir 000000000000000$i; touch -d 201$i-01-01 000000000000000$i; done`,
    )
    bank.writeCode({ note: "third" })
    await desk("npx lockstep render systemd --root /opt/bank")
    expect(await installOn(a)).toMatchObject({ code: 0 })
    const kept = a.run("ls -t /opt/bank/deploy/releases").split("\n")
    expect(kept.slice(1)).toEqual([...[5, 4, 3, 2].map((i) => `000000000000000${i}`), running.slice(-16)])
    expect(workingFolderOf(a, "truncation")).toBe(running)
  })

  it("removes a replica that has left the manifest, and keeps its data", async () => {
    writeManifest({ replicas: [...members("r").slice(0, 2), { name: "r3", host: c.name }] })
    await desk("npx lockstep keys && npx lockstep render systemd --root /opt/bank")
    expect(await installOn(c)).toEqual({
      code: 0,
      output: expect.stringMatching(/replica-r2 was removed.*replica-r3 was started/s),
    })
    expect(
      c.run("ls /etc/systemd/system /opt/bank/deploy/c.example; systemctl list-units 'lockstep-*'"),
    ).not.toContain("r2")
    expect(c.run("ls /srv/*/data/bank/replica-r2")).not.toBe("")
  })

  it("makes units wait for a disk that fstab does not list, without creating their folders", async () => {
    const disk = `'/mnt/disk "2" %h $x'`
    const mount = `mkdir -p /srv/device ${disk} && mount --bind /srv/device ${disk}`
    c.run(mount)
    writeManifest({ data: `${disk.slice(1, -1)}/data` })
    await desk("npx lockstep render systemd --root /opt/bank")
    expect(await installOn(c)).toMatchObject({ code: 0 })
    await c.powerOff()
    await c.boot()
    const journal = () => c.run(`journalctl -b -o cat -u ${unit("server-n2")} -u ${unit("replica-r2")}`)
    await expect.poll(() => journal().split("is not mounted").length, { timeout: 60_000 }).toBeGreaterThan(4)
    expect(c.run(`ls -A ${disk}`)).toBe("")
    c.run(mount)
    await expect.poll(() => c.run(`ls ${disk}/data/bank`), { timeout: 60_000 }).toBe("replica-r2\nserver-n2")
  })
})
