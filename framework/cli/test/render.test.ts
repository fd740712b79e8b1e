import { execFileSync, spawnSync } from "node:child_process"
import { chmodSync, chownSync, existsSync, globSync, readFileSync, statSync } from "node:fs"
import { homedir } from "node:os"
import { join } from "node:path"
import { describe, expect, it } from "vitest"
import { parse } from "yaml"
import type { Release } from "../src/bundle/release.ts"
import { generateMissingKeys } from "../src/keys/keys.ts"
import { readManifest } from "../src/manifest/read.ts"
import { backupScheduleOf } from "../src/render/backup-schedule.ts"
import { render as renderCompose } from "../src/render/compose.ts"
import { type RenderPaths, writeRenderedFiles } from "../src/render/files.ts"
import { render as renderSystemd } from "../src/render/systemd.ts"
import { Project } from "./program.ts"
import { writeManifest } from "./supervisor.ts"

// These tests use a release of two files. test/hosts/install.hosts.test.ts runs the archives' scripts.

const ID = "0123456789abcdef"
const LONG_PATH = `node_modules/${"long-ü/".repeat(20)}index.js`
const three = (prefix: string) => [0, 1, 2].map((i) => ({ name: `${prefix}${i}`, host: `h${i}` }))

class Rendering extends Project {
  constructor() {
    super({ "release/actors.js": "classes", [`release/${LONG_PATH}`]: "long" })
  }

  async prepare(changes: object = {}): Promise<void> {
    await writeManifest(this, { log: { servers: three("n") }, replicas: three("r"), ...changes })
    await generateMissingKeys(readManifest(this.path("lockstep.yaml")))
  }

  render(
    target: "systemd" | "compose",
    { file = "lockstep.yaml", ...more }: Partial<RenderPaths> & { file?: string } = {},
  ): void {
    const [manifestFile, out] = [this.path(file), this.path("deploy")]
    const manifest = readManifest(manifestFile)
    const release: Release = {
      id: ID,
      folder: this.path("release"),
      actorsModule: "",
      replicaProgram: "",
      cliProgram: "",
    }
    const result = (target === "systemd" ? renderSystemd : renderCompose)(manifest, {
      out,
      root: "/opt/bank",
      release,
      ...more,
    })
    writeRenderedFiles(result, { out, target, manifestFile, group: manifest.group })
  }

  read(name: string): string {
    return readFileSync(this.path(name), "utf8")
  }

  secretsIn(host: string): ReadonlyArray<string> {
    const listing = execFileSync("tar", ["-tzf", this.path(`deploy/${host}.tar.gz`)], { encoding: "utf8" })
    return listing.match(/[^/\n]+\.(key|creds)$/gm) ?? []
  }
}

describe("a host's archive", () => {
  it("holds the release, valid scripts and only that host's keys, and is private", async () => {
    using project = new Rendering()
    await project.prepare()
    project.render("systemd", { truncationHost: "H1", root: "/opt/it's $HOME" })
    expect(project.secretsIn("h0")).toEqual(["server-n0.key", "replica-r0.key"])
    expect(project.secretsIn("h1")).toEqual(["server-n1.key", "replica-r1.key", "operator.key"])
    expect(
      spawnSync("tar", ["-xzf", "deploy/h1.tar.gz"], { cwd: project.folder, encoding: "utf8" }),
    ).toMatchObject({ status: 0, stderr: "" })
    expect(project.read(`lockstep-bank/releases/${ID}/${LONG_PATH}`)).toBe("long")
    for (const script of ["install", "activate"])
      execFileSync("sh", ["-n", project.path(`lockstep-bank/${script}`)])
    expect(
      ["deploy/h1.tar.gz", "lockstep-bank"].map((path) => statSync(project.path(path)).mode & 0o777),
    ).toEqual([0o600, 0o700])
    expect(project.read("deploy/.gitignore")).toContain("/*.tar.gz")
    expect(() => project.render("systemd", { truncationHost: "h7" })).toThrow("h7 runs no server or replica")
  })

  it("holds no server for an existing cluster, and each replica's credentials", async () => {
    using project = new Rendering()
    await project.prepare({
      existingCluster: { login: "creds" },
      tls: undefined,
      log: { servers: [{ name: "n", host: "nats" }] },
    })
    expect(() => project.render("systemd")).toThrow("replica-r0.creds does not exist")
    for (const holder of ["operator", "replica-r0", "replica-r1", "replica-r2"])
      project.write(`keys/${holder}.creds`, holder)
    project.render("systemd")
    project.render("compose")
    expect(project.secretsIn("h2")).toEqual(["replica-r2.key", "replica-r2.creds"])
    expect(globSync("deploy/**/{server*,nats*}", { cwd: project.folder })).toEqual([])
    expect(project.read("deploy/compose/replica-r2/replica.creds")).toBe("replica-r2")
  })
})

describe("rendering again", () => {
  it("leaves units that name a release and wait for their disk, and keeps the previous release", async () => {
    using project = new Rendering()
    await project.prepare()
    project.render("systemd")
    const next = {
      id: "f".repeat(16),
      folder: project.path("release"),
      actorsModule: "",
      replicaProgram: "",
      cliProgram: "",
    }
    project.render("systemd", { release: next })
    expect(project.read("deploy/h0/lockstep-bank-replica-r0.service")).toContain(
      `LOCKSTEP_MODULE=/opt/bank/deploy/releases/${next.id}/actors.js`,
    )
    for (const name of ["replica-r0", "server-n0"])
      expect(project.read(`deploy/h0/lockstep-bank-${name}.service`)).toContain(
        `RequiresMountsFor=/opt/bank/data/bank/${name} `,
      )
    expect(project.read("deploy/h0/lockstep-bank-replica-r0.service")).toMatch(
      /^After=.* lockstep-bank-server-n0\.service/m,
    )
    expect(project.read(`deploy/releases/${ID}/actors.js`)).toBe("classes")
  })

  it("keeps a key readable to the user of a running unit", async ({ skip }) => {
    skip(process.getuid?.() !== 0, "only root can give a file to another user")
    using project = new Rendering()
    await project.prepare()
    project.render("systemd")
    chownSync(project.path("deploy/_operator/operator.key"), 61_000, -1)
    project.render("systemd")
    expect(statSync(project.path("deploy/_operator/operator.key")).uid).toBe(61_000)
  })

  it("refuses to erase the files of another manifest, or of another group", async () => {
    using project = new Rendering()
    await project.prepare()
    project.render("systemd")
    project.write("staging.yaml", project.read("lockstep.yaml"))
    expect(() => project.render("systemd", { file: "staging.yaml" })).toThrow(
      /files of \S*lockstep\.yaml, and rendering would erase/,
    )
    await project.prepare({ group: "carts" })
    expect(() => project.render("systemd")).toThrow("files of group bank")
    expect(existsSync(project.path("deploy/h0/lockstep-bank-replica-r0.service"))).toBe(true)
  })
})

it.each([
  [{ env: { LOCKSTEP_SERVERS: "x" } }, "env.LOCKSTEP_SERVERS is a variable that Lockstep sets itself"],
  [{ env: { "A B": "x" } }, "must be the name of a variable"],
  [{ env: { A: "x" }, secrets: ["A"] }, "A is listed twice"],
  [{ secrets: { A: "x" } }, "Each value belongs in keys/NAME.secret"],
  [{ secrets: ["A"] }, "A.secret does not exist"],
  [{ backups: { every: "5h", to: "b" } }, "hours that divide a day"],
  [{ backups: { every: "30s", to: "b" } }, "minutes that divide an hour"],
  [{ backups: { every: "6h", to: "s3://bank" } }, "backups.to must be a folder"],
])("refuses to render %j", async (changes, problem) => {
  using project = new Rendering()
  await expect(project.prepare(changes).then(() => project.render("systemd"))).rejects.toThrow(problem)
})

describe("scheduled backups", () => {
  it.each([
    ["15min", "*/15 * * * *", "*:00/15 UTC"],
    ["1h", "0 */1 * * *", "00/1:00 UTC"],
    ["1 day", "0 0 * * *", "00:00 UTC"],
    ["7 days", "0 0 * * 0", "Sun 00:00 UTC"],
  ])("every %s run at %s", async (every, cron, calendar) => {
    using project = new Project()
    await writeManifest(project, { backups: { every, to: "b" } })
    expect(backupScheduleOf(readManifest(project.path("lockstep.yaml")))).toMatchObject({ cron, calendar })
  })

  it("under Compose wait for their time, and go on after a failure", async () => {
    using project = new Rendering()
    await project.prepare({ backups: { every: "7 days", keep: 4, to: "b" } })
    project.render("compose")
    const { entrypoint, command } = parse(project.read("deploy/compose/compose.yaml").replaceAll("$$", "$"))
      .services.backup
    const [, , loop, ...args] = [...entrypoint, ...command]
    const standIns = `date() { echo ${Date.parse("2026-02-28T23:00Z") / 1000}; } # a Saturday
      n=0; sleep() { [ $((n += 1)) -le 2 ] && echo "sleep $1"; }
      node() { shift; echo "$@"; false; }`
    expect(spawnSync("sh", ["-c", `${standIns}\n${loop}`, ...args], { encoding: "utf8" }).stdout).toBe(
      "sleep 3600\nbackup --to /backups --keep 4\n".repeat(2),
    )
  })
})

it.each([
  [undefined, "8443:8443"],
  ["::", "8443:8443"],
  ["0.0.0.0", "0.0.0.0:8443:8443"],
  ["fd00::1", "[fd00::1]:8443:8443"],
])("Compose publishes a gateway that listens on %s as %s", async (listen, published) => {
  using project = new Rendering()
  await project.prepare({ gateway: { hosts: ["edge"], callers: ["shop"], listen } })
  project.render("compose")
  expect(parse(project.read("deploy/compose/compose.yaml")).services.gateway.ports).toEqual([published])
})

it("expands ~ in paths on this machine, and refuses it in the hosts' data folder", async () => {
  using project = new Project()
  await writeManifest(project, { keys: "~/keys", tls: { ca: "~/ca.pem" } })
  expect(readManifest(project.path("lockstep.yaml"))).toMatchObject({
    keys: join(homedir(), "keys"),
    tls: { ca: join(homedir(), "ca.pem") },
  })
  await writeManifest(project, { data: "~/x" })
  expect(() => readManifest(project.path("lockstep.yaml"))).toThrow("data must not start with ~")
})

describe("the servers' image", () => {
  it.each([
    [undefined, "nats:2.15.4-alpine"],
    ["registry.example/nats:2.16.0-alpine3.22", "registry.example/nats:2.16.0-alpine3.22"],
  ])("%s is rendered for Compose as %s", async (image, rendered) => {
    using project = new Rendering()
    await project.prepare({ log: { servers: three("n"), image } })
    project.render("compose")
    expect(parse(project.read("deploy/compose/compose.yaml")).services["server-n0"].image).toBe(rendered)
  })

  it("is not in the truncation service's manifest, which the previous release may read", async () => {
    using project = new Rendering()
    await project.prepare({ log: { servers: three("n") } })
    project.render("compose")
    const copies = globSync("deploy/**/lockstep.yaml", { cwd: project.folder })
    expect(copies.map((path) => parse(project.read(path)).log.image)).toEqual([undefined])
  })

  it.each(["nats:2.15.3-alpine", "nats:2.16.0", "nats:alpine", "nats:2.16-alpine", "$(id):2.16.0-alpine"])(
    "%s is refused",
    async (image) => {
      using project = new Rendering()
      await expect(project.prepare({ log: { servers: three("n"), image } })).rejects.toThrow(
        "log.image must be an Alpine image of nats-server 2.15.4 or newer",
      )
    },
  )
})

describe("the Compose rollout", () => {
  /** Runs the script with a stand-in for Docker. Returns the exit code, and the services that it recreated. */
  async function rollOut(
    { running, upgrade }: Record<"running" | "upgrade", string>,
    server = "nats:2.15.4-alpine",
  ) {
    using project = new Rendering()
    await project.prepare()
    project.render("compose")
    project.write(
      "bin/docker",
      `#!/bin/sh
case "$*" in
"compose ps -aq server-"*) echo server ;;
"compose ps -aq"*) echo container ;;
inspect*server) echo ${server} ;;
inspect*) echo ${running} ;;
*"operator upgrade"*"--watch 60") ${upgrade} ;;
*--force-recreate*) echo "$*" | sed 's/.* /recreated:/' ;;
esac`,
    )
    chmodSync(project.path("bin/docker"), 0o755)
    const env = { PATH: `${project.path("bin")}:${process.env["PATH"]}` }
    const { status, stdout } = spawnSync("sh", [project.path("deploy/compose/rollout.sh"), "--watch", "60"], {
      env,
      encoding: "utf8",
    })
    return { status, recreated: (stdout.match(/(?<=recreated:).+/g) ?? []).join(" ") }
  }

  it.each([
    ["lockstep-bank:old", "exit 3", 3, ""],
    [
      "lockstep-bank:old",
      "echo recreate R1 >&2; echo recreate r0 >&2",
      0,
      "replica-r1 replica-r0 server-n0 server-n1 server-n2 operator",
    ],
    [
      `lockstep-bank:${ID}`,
      "exit 1",
      0,
      "server-n0 server-n1 server-n2 replica-r0 replica-r1 replica-r2 operator",
    ],
  ])(
    "from %s, with an upgrade that runs `%s`, exits with %i",
    async (running, upgrade, status, recreated) => {
      expect(await rollOut({ running, upgrade })).toEqual({ status, recreated })
    },
  )

  it("gives the servers a new image before it upgrades the replicas", async () => {
    const state = { running: "lockstep-bank:old", upgrade: "echo recreate r0 >&2" }
    const { recreated } = await rollOut(state, "nats:2.15.1-alpine")
    expect(recreated).toMatch(/^server-n0 server-n1 server-n2 replica-r0 /)
  })
})
