import { execFile } from "node:child_process"
import { X509Certificate } from "node:crypto"
import { once } from "node:events"
import { existsSync, globSync, readFileSync, statSync } from "node:fs"
import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { serverReadinessCommand } from "../src/render/server-readiness.ts"
import { parseAllDocuments } from "yaml"
import { generateMissingKeys } from "../src/keys/keys.ts"
import { readManifest } from "../src/manifest/read.ts"
import { checker } from "./external-tools.ts"
import { Project } from "./program.ts"
import { ACTORS, readUnit, writeManifest } from "./supervisor.ts"

const ODD = `a "b" %h $HOME $(POD_INDEX) ; it's: ü`
const hostOf = (i: number): string => `bank-nats-${i}.bank-nats-headless.no.svc`
const three = (prefix: string) =>
  [0, 1, 2].map((i) => ({ name: `${prefix}${i}`, host: hostOf(i), zone: `z${i}` }))
const TOKEN = "a token that only files may hold"
/** Like a module that creates a client while it is imported. */
const NEEDS_VARIABLES = 'if (!process.env.TOKEN || !process.env.NOTE) throw new Error("not configured")\n'
const SETTINGS = {
  env: { NOTE: ODD },
  secrets: ["TOKEN"],
  backups: { every: "6h", to: "archives" },
  actors: `${ODD}.js`,
  data: `/srv/${ODD}`,
  drainMs: 40_000,
  memory: "768MiB",
  log: { servers: three("n") },
  replicas: three("r"),
  kubernetes: { image: "registry.example/bank:1", namespace: "no" },
  gateway: { hosts: [hostOf(0), "edge"], port: 443, callers: ["shop"] },
}
const [systemd, compose, validate] = [
  checker("systemd-analyze"),
  checker("docker-compose"),
  checker("kubernetes-validate"),
]

const project = new Project()
const read = (path: string): string => readFileSync(project.path(path), "utf8")
const found = (pattern: string) => globSync(pattern, { cwd: project.folder }).toSorted()
const documents = (path: string) =>
  parseAllDocuments(read(`deploy/${path}`), { version: "1.1" }).map((one) => one.toJS())
const object = (kind: string) => documents("kubernetes/group.yaml").find((one) => one.kind === kind).spec
const container = () => object("StatefulSet").template.spec.containers[0]

async function prepare(own: Project, changes: object = {}): Promise<void> {
  own.write(SETTINGS.actors, ACTORS + NEEDS_VARIABLES)
  own.write("keys/TOKEN.secret", `${TOKEN}\r\n`)
  await writeManifest(own, { ...SETTINGS, ...changes })
  await generateMissingKeys(readManifest(own.path("lockstep.yaml")))
}

const ended: Array<unknown> = []
beforeAll(async () => {
  await prepare(project)
  for (const target of ["systemd", "compose", "kubernetes"])
    ended.push(await project.run("render", target, "--root", `/opt/${ODD}`))
}, 120_000)
afterAll(() => project[Symbol.dispose]())

describe("lockstep render", () => {
  it("lists its files on stdout and the next steps on stderr", () => {
    const well = {
      code: 0,
      stdout: expect.stringMatching(/^(deploy\/.+\n)+$/),
      stderr: expect.stringContaining("Next"),
    }
    expect(ended).toEqual([well, well, well])
  })

  it("writes secrets only to key files of mode 0600, and gives each host only its own keys", () => {
    const files = found("deploy/**/*").filter((file) => statSync(project.path(file)).isFile())
    const secret = files.filter((file) => /SU[A-Z2-7]{56}|PRIVATE KEY-----\n/.test(read(file)))
    expect(secret).toEqual(found("deploy/**/*.key"))
    expect(new Set(secret.map((file) => statSync(project.path(file)).mode & 0o777))).toEqual(new Set([0o600]))
    expect(found(`deploy/${hostOf(1)}/*.key`).map((file) => file.split("/")[2])).toEqual([
      "replica-r1.key",
      "server-n1.key",
    ])
  })

  it("puts a secret only into private files of the processes that load the classes", () => {
    const holders = found("deploy/**/*").filter(
      (file) => statSync(project.path(file)).isFile() && read(file).includes(TOKEN),
    )
    const folders = [
      "_operator",
      "compose/operator",
      "kubernetes",
      ...[0, 1, 2].flatMap((i) => [hostOf(i), `compose/replica-r${i}`]),
    ]
    expect(holders).toEqual(folders.map((folder) => `deploy/${folder}/TOKEN.secret`).toSorted())
    expect(new Set(holders.map((file) => statSync(project.path(file)).mode & 0o777))).toEqual(
      new Set([0o600]),
    )
    const NOTE = ODD.replaceAll("$", "$$$$")
    expect(documents("compose/compose.yaml")[0].services["replica-r0"].environment).toMatchObject({
      NOTE,
      LOCKSTEP_SECRETS: "TOKEN",
      LOCKSTEP_SECRETS_DIR: "/etc/lockstep",
    })
    expect(container().env).toContainEqual({ name: "NOTE", value: NOTE })
  })

  it.each([
    [`export const token = "${TOKEN}"`, "would put the secret TOKEN into actors.js"],
    ["throw new Error(process.env.TOKEN)", "cannot be loaded: [secret TOKEN]"],
  ])("refuses code that would reveal a secret (%#)", async (line, problem) => {
    using own = new Project()
    await prepare(own)
    own.write(SETTINGS.actors, ACTORS + line)
    expect(await own.run("render", "systemd")).toMatchObject({
      code: 2,
      stderr: expect.stringContaining(problem),
    })
  })

  it("limits each replica to the manifest's memory", () => {
    const bytes = 768 * 2 ** 20
    expect(read(`deploy/${hostOf(0)}/lockstep-bank-replica-r0.service`)).toContain(`\nMemoryMax=${bytes}\n`)
    expect(container().env).toContainEqual({ name: "MALLOC_MMAP_THRESHOLD_", value: "131072" })
    expect(documents("compose/compose.yaml")[0].services["replica-r0"].mem_limit).toBe(bytes)
    expect(container().resources).toMatchObject({
      requests: { memory: "768Mi" },
      limits: { memory: "768Mi" },
    })
  })

  it("escapes special characters in paths and names", () => {
    expect(readUnit(project.path(`deploy/${hostOf(0)}/lockstep-bank-replica-r0.service`))).toMatchObject({
      cwd: expect.stringContaining(`/opt/${ODD}/deploy/releases/`),
      env: { LOCKSTEP_DATA_DIR: `/srv/${ODD}/bank/replica-r0`, NOTE: ODD },
    })
    expect(read("deploy/_operator/lockstep-bank-truncation.service")).toContain(
      String.raw`--manifest "/opt/a \"b\" %%h $$HOME`,
    )
    expect(documents("kubernetes/kustomization.yaml")[0].namespace).toBe("no")
    expect(readManifest(project.path("deploy/kubernetes/lockstep.yaml")).actors).toBe("/app/actors.js")
  })

  it.each([
    ["systemd", { replicas: three("r").slice(1) }, 2, "Counter needs 3 replicas"],
    ["systemd", {}, 3, "Next: lockstep keys"],
    ["compose", {}, 2, "n0 needs a unique host name"],
    ["kubernetes", {}, 2, "must be its pod's DNS name, bank-nats-0.bank-nats-headless.default.svc"],
    ["kubernetes", { replicas: three("r").toReversed() }, 2, "replica names must be numbered consecutively"],
  ])(
    "rejects a manifest that %s cannot run, and writes nothing (%#)",
    async (target, changes, code, expected) => {
      using own = new Project({ "actors.js": ACTORS })
      await writeManifest(own, changes)
      expect(await own.run("render", target)).toEqual({
        code,
        stdout: "",
        stderr: expect.stringContaining(expected),
      })
      expect(existsSync(own.path("deploy"))).toBe(false)
    },
  )

  it("removes its own stale files, and leaves other files untouched", async () => {
    using own = new Project({ "deploy/compose/compose.yaml": "mine" })
    for (const prefix of ["old", "new"]) {
      await prepare(own, { replicas: three(prefix) })
      expect(await own.run("render", "systemd")).toMatchObject({ code: 0 })
    }
    expect(globSync("deploy/*/*old*", { cwd: own.folder })).toEqual([])
    expect(await own.run("render", "compose")).toMatchObject({ code: 3 })
    expect(readFileSync(own.path("deploy/compose/compose.yaml"), "utf8")).toBe("mine")
  })
})

describe("rendered files", () => {
  it("pass systemd-analyze without output, since it exits with 0 even on errors", ({ skip }) => {
    skip(systemd.isMissing, "systemd-analyze is not installed")
    const units = found("deploy/*/*.{service,timer}")
    expect(units).toHaveLength(11)
    expect(systemd.run(project.folder, "verify", ...units)).toEqual({ code: 0, stdout: "", stderr: "" })
  })

  it("pass docker-compose", ({ skip }) => {
    skip(compose.isMissing, "docker-compose is not installed")
    expect(compose.run(project.path("deploy/compose"), "config")).toEqual({
      code: 0,
      stdout: expect.stringMatching(/image: lockstep-bank:[\da-f]{16}\n/),
      stderr: "",
    })
  })

  it("pass Kubernetes' schemas", ({ skip }) => {
    skip(validate.isMissing, "kubernetes-validate is not installed")
    const { code, stdout } = validate.run(project.path("deploy/kubernetes"), "--strict", "group.yaml")
    expect({ code, stdout }).toEqual({ code: 0, stdout: expect.stringMatching(/^(INFO .+\n){12}$/) })
  })
})

describe("pods", () => {
  it("start in parallel, stop one at a time, and have time to drain", () => {
    expect(object("StatefulSet")).toMatchObject({
      replicas: 3,
      podManagementPolicy: "Parallel",
      updateStrategy: { type: "RollingUpdate" },
      template: { spec: { terminationGracePeriodSeconds: 60 } },
    })
    expect(object("PodDisruptionBudget").maxUnavailable).toBe(1)
  })

  it("of servers use the names in their certificates, and are ready only with current log copies", () => {
    const [values] = documents("kubernetes/nats-values.yaml")
    const certified = [0, 1, 2].map(
      (i) => new X509Certificate(read(`deploy/kubernetes/server-n${i}.pem`)).subjectAltName?.split(", ")[0],
    )
    expect(values.config.cluster.merge.routes.map((url: string) => `DNS:${new URL(url).hostname}`)).toEqual(
      certified,
    )
    expect(values.container.patch).toMatchObject([
      { path: "/readinessProbe", value: { exec: { command: serverReadinessCommand() } } },
    ])
  })

  it("of replicas are live while their port is open, even if replaying or halted", () => {
    const open = { tcpSocket: { port: 8080 } }
    expect(container()).toMatchObject({ startupProbe: open, livenessProbe: open })
  })

  it.each([
    [200, false, 0],
    [200, true, 1],
    [503, false, 1],
  ])(
    "with /ready at %i and probation %s exit their readiness probe with %i",
    async (status, onProbation, code) => {
      await using server = createServer((_, response) =>
        response.writeHead(status).end(JSON.stringify({ partitions: [{ onProbation }] })),
      )
      await once(server.listen(0, "127.0.0.1"), "listening")
      const env = { LOCKSTEP_HEALTH_PORT: String((server.address() as AddressInfo).port) }
      const probe = execFile(process.execPath, container().readinessProbe.exec.command.slice(1), { env })
      expect(await once(probe, "exit")).toEqual([code, null])
    },
  )
})
