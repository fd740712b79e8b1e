import { execFileSync } from "node:child_process"
import { existsSync, globSync, readFileSync, statSync } from "node:fs"
import { extname, join } from "node:path"
import { pathToFileURL } from "node:url"
import { findFreePorts, openConnection, startServer } from "@lockstep/nats"
import { connect } from "lockstep"
import { describe, expect, it } from "vitest"
import { AccountSchema, SETTINGS_EXPORT } from "../src/keys/account.ts"
import { generateMissingKeys } from "../src/keys/keys.ts"
import { connectionOptionsOf } from "../src/keys/operator.ts"
import { accountOf } from "../src/keys/permissions.ts"
import { formatPermissions } from "../src/keys/print-permissions.ts"
import { createCertificateAuthority, issueServerCertificate } from "../src/keys/x509.ts"
import { readManifest } from "../src/manifest/read.ts"
import { REPLICAS } from "./closed.ts"
import { Deployed } from "./deployed.ts"
import { hostCounter } from "./hosted-counter.ts"
import { JwtOperator } from "./jwt-operator.ts"
import { Project } from "./program.ts"
import { writeManifest } from "./supervisor.ts"

const TWO_MODES = `import { Command, primaryBackup, Replicated, stateMachine } from "lockstep"
class Ledger { value = 0; add(n) { return (this.value += n) } }
class Cart { items = 0; add(n) { return (this.items += n) } }
function declare(one, name, mode) {
  Reflect.defineMetadata("design:paramtypes", [Number], one.prototype, "add")
  Command()(one.prototype, "add", Object.getOwnPropertyDescriptor(one.prototype, "add"))
  Replicated({ name, version: 1, mode })(one)
  return one
}
export const actors = [
  declare(Ledger, "Ledger", stateMachine({ faults: 1, faultModel: "byzantine" })),
  declare(Cart, "Cart", primaryBackup({ replication: "synchronous" })),
]
`

/** Writes a company's `ca.pem` and server certificate. Returns the servers' TLS settings, and the CA's issuing function. */
async function setUpTls(project: Project) {
  const ca = await createCertificateAuthority("company")
  const issue = async (file: string, name: string): Promise<void> => {
    const { key, pem } = await issueServerCertificate(ca, { name, hosts: [name] })
    project.write(`${file}.crt`, pem)
    project.write(`${file}.key`, key.export({ type: "pkcs8", format: "pem" }))
  }
  project.write("ca.pem", ca.pem)
  await issue("nats", "localhost")
  const [caFile, cert, key] = ["ca.pem", "nats.crt", "nats.key"].map((name) => project.path(name))
  return { issue, files: `ca_file: "${caFile}", cert_file: "${cert}", key_file: "${key}", timeout: 5` }
}

function startWith(project: Project, port: number | undefined, config: string, env = {}) {
  project.write(`${port}.conf`, config)
  return startServer({ port: port ?? 0, configFile: project.path(`${port}.conf`), env })
}

async function manifestFor(project: Project, port: number | undefined, existingCluster: object) {
  const log = { copies: 1, servers: [{ name: "nats", host: "localhost", port }] }
  await writeManifest(project, { log, existingCluster })
  const manifest = readManifest(project.path("lockstep.yaml"))
  await generateMissingKeys(manifest)
  return manifest
}

/** Returns a server's accounts: the printed fragment, and a system account with the printed export. */
function accountsWith(fragment: string): string {
  expect(fragment).toContain(JSON.stringify(SETTINGS_EXPORT))
  return `accounts {\nADMIN: { exports: [${JSON.stringify(SETTINGS_EXPORT)}] }\n${fragment}\n}\nsystem_account: ADMIN`
}

const CONF = { format: "conf", systemAccount: "ADMIN" } as const
const JETSTREAM = "store_dir: $NATS_STORE, sync_interval: always"

describe("an existing cluster that grants exactly the printed permissions", { timeout: 300_000 }, () => {
  it("runs two groups with JWTs, TLS first, a domain and hidden settings, through every command", async () => {
    await using deployed = new Deployed(TWO_MODES)
    const { project, supervisor } = deployed
    const [administrator, tls, ports] = [new JwtOperator(), await setUpTls(project), await findFreePorts(7)]
    const routes = ports.slice(3, 6).map((port) => `"nats://127.0.0.1:${port}"`)
    await using servers = new AsyncDisposableStack()
    for (const i of [0, 1, 2]) {
      const config = `server_name: company-${i}, client_advertise: "localhost:${ports[i]}"
        jetstream { store_dir: $NATS_STORE, domain: hub }
        cluster { name: company, listen: "127.0.0.1:${ports[3 + i]}", routes: [${routes.join()}] }
        tls { ${tls.files}, handshake_first: true }\n${administrator.config}`
      servers.use(await startWith(project, ports[i], config))
    }
    const accept = ["unverified-sync-interval"]
    const enterAt = (host: string) =>
      writeManifest(project, {
        log: { maxBytes: "64MiB", servers: [{ name: "entry", host, port: ports[0] }] },
        existingCluster: { login: "creds", tls: "handshake-first", domain: "hub", accept },
        kubernetes: { image: "bank" },
        gateway: { hosts: ["localhost"], port: ports[6], callers: ["shop"], behindProxy: true },
      })
    await enterAt("nats.example") // only rendered: containers cannot use a loopback address
    expect((await project.run("keys")).stderr).toContain("keys/replica-r0.creds")
    expect(globSync("keys/{server-*,ca.*}", { cwd: project.folder })).toEqual([])
    const { users } = AccountSchema.parse(
      JSON.parse(await deployed.succeed("permissions", "--format", "json")),
    )
    for (const user of users) project.write(`keys/${user.holder}.creds`, administrator.issue(user))
    expect((await project.run("keys")).stderr).not.toContain(".creds") // and makes the files private

    for (const target of ["compose", "kubernetes"]) await deployed.succeed("render", target)
    await enterAt("localhost")
    await deployed.succeed("render", "systemd")
    const rendered = globSync("deploy/**/*", { cwd: project.folder }).filter(
      (file) => !file.includes("release"),
    )
    expect(rendered.filter((file) => /server|nats/.test(file))).toEqual([])
    const withJwt = rendered
      .map((file) => project.path(file))
      .filter((path) => statSync(path).isFile() && readFileSync(path, "utf8").includes("NATS USER JWT"))
    expect(new Set(withJwt.map((path) => `${extname(path)} ${statSync(path).mode & 0o077}`))).toEqual(
      new Set([".creds 0"]),
    )

    supervisor.start()
    await deployed.succeed("apply")
    const manifest = readManifest(project.path("lockstep.yaml"))
    const { actors } = await import(pathToFileURL(project.path("old/actors.js")).href)
    await using client = await connect({ ...connectionOptionsOf(manifest, "caller-shop"), group: "bank" })
    const addToBoth = () =>
      Promise.all(actors.map((one: new () => { add(n: number): number }) => client.actor(one, "a").add(1)))
    expect(await addToBoth()).toEqual([1, 1])
    expect(await deployed.succeed("status")).toContain("healthy")
    await deployed.succeed("doctor")
    await deployed.succeed("backup", "bank.backup")
    expect(existsSync(project.path("bank.backup"))).toBe(true)
    expect(await addToBoth()).toEqual([2, 2]) // the gate needs a call after the backup's checkpoint
    const upgrade = deployed.upgrade(TWO_MODES.replace("value += n", "value = this.value + n"))
    const { code, stdout, stderr } = await upgrade.ended
    expect([code, stdout + stderr]).toEqual([0, expect.stringContaining("surge")])
    expect([await addToBoth(), new Set(deployed.restarts)]).toEqual([[3, 3], new Set(REPLICAS)])
    const token = readFileSync(project.path("keys/caller-shop.token"), "utf8").trim()
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" }
    const overHttp = async (type: string) =>
      (
        await fetch(`http://127.0.0.1:${ports[6]}/actors/${type}/a/add`, {
          method: "POST",
          headers,
          body: "[1]",
        })
      ).json()
    expect([await overHttp("Ledger"), await overHttp("Cart")]).toEqual([4, 4])
    expect(Object.values(supervisor.output).join("")).not.toContain('"forbidden"')
  })

  it.each(["password", "certificate"])("runs a signed group whose users log in by %s", async (login) => {
    using project = new Project()
    const [tls, [port]] = [await setUpTls(project), await findFreePorts(1)]
    const settings = { login, user: "{holder}.bank.example", clientCertificates: "required" }
    const manifest = await manifestFor(project, port, settings)
    const env: Record<string, string> = {}
    for (const { holder, user } of accountOf(manifest).users) {
      await tls.issue(`keys/${holder}.tls`, user)
      project.write(`keys/${holder}.password`, `secret-of-${holder}\r\n`)
      env[`PASSWORD_${user.toUpperCase().replaceAll(/\W/g, "_")}`] = `secret-of-${holder}`
    }
    const verify = login === "password" ? "verify" : "verify_and_map"
    const config = `jetstream { ${JETSTREAM} }\ntls { ${tls.files}, ${verify}: true }`
    await using _ = await startWith(
      project,
      port,
      `${config}\n${accountsWith(formatPermissions(manifest, CONF))}`,
      env,
    )
    await using group = await hostCounter(manifest)
    await using shop = await group.caller()
    expect([await shop.counter.add(2), group.forbidden]).toEqual([2, []])
  })

  it("reads a long log of another JetStream domain through a leaf node", async () => {
    using project = new Project()
    const [hubPort, linkPort, port] = await findFreePorts(3)
    const existingCluster = { domain: "hub", tls: "off", accept: ["unverified-sync-interval"] }
    await writeManifest(project, {
      log: { copies: 1, servers: [{ name: "leaf", host: "localhost", port }] },
      tls: undefined,
      existingCluster,
    })
    const manifest = readManifest(project.path("lockstep.yaml"))
    await generateMissingKeys(manifest)
    await using hub = await startWith(
      project,
      hubPort,
      `jetstream { ${JETSTREAM}, domain: hub }\nleafnodes { listen: "127.0.0.1:${linkPort}" }`,
    )
    await using _ = await startWith(
      project,
      port,
      `jetstream { ${JETSTREAM}, domain: edge }\naccounts {\n${formatPermissions(manifest, CONF)}\n}
      leafnodes { remotes: [{ url: "nats://127.0.0.1:${linkPort}", account: LOCKSTEP_bank }] }`,
    )
    const operator = { ...connectionOptionsOf(manifest, "operator"), name: "test" }
    await expect
      .poll(async () => (await openConnection(operator)).close(), { timeout: 10_000 })
      .toBeUndefined()
    await using group = await hostCounter(manifest)
    await using shop = await group.caller()
    // A consumer that gets no answer to its flow control stalls after 2 MiB.
    for (let value = 1; value <= 12; value++)
      expect(await shop.counter.addLengthOf("x".repeat(500_000))).toBe(value * 500_000)
    expect(group.forbidden).toEqual([])
    await using atHub = await openConnection({ servers: hub.url, name: "test" })
    expect((await atHub.nats.request("$JS.API.STREAM.NAMES")).json()).toMatchObject({
      streams: ["LOG_bank_0"],
    })
    await expect(
      openConnection({ servers: hub.url, name: "test", jetStreamDomain: "hob" }),
    ).rejects.toMatchObject({
      detail: "no server of JetStream domain hob responds",
      isRefused: true,
    })
  })

  it("names the cause if a JWT or the TLS settings are wrong", async () => {
    using project = new Project()
    const [administrator, tls, [port]] = [new JwtOperator(), await setUpTls(project), await findFreePorts(1)]
    const config = `jetstream { ${JETSTREAM} }\ntls { ${tls.files}, handshake_first: true }\nmax_connect_line: 4KB\n${administrator.config}`
    await using _ = await startWith(project, port, config)
    await using plain = await startServer()
    const everything = { publish: [">"], subscribe: [">"] }
    const [servers, creds] = [`localhost:${port}`, administrator.issue(everything)]
    const base = { servers, name: "test", tls: { caFile: project.path("ca.pem"), handshakeFirst: true } }
    const attempt = (text: string, options = {}) => {
      project.write("user.creds", text)
      return openConnection({ ...base, credsFile: project.path("user.creds"), ...options }).then(
        (connection) => connection.close().then(() => "in"),
        (error: Error) => error.message,
      )
    }
    expect(await attempt(creds.trim().replaceAll("\n", "\r\n"))).toBe("in")
    expect(await attempt(creds, { credsFile: undefined, keyFile: project.path("user.creds") })).toBe("in")
    expect(await attempt(creds.slice(0, 100))).toContain("user.creds is not a NATS .creds file")
    expect(await attempt(administrator.issue(everything, 2))).toContain("user.creds expired at 1970")
    expect(await attempt(new JwtOperator().issue(everything))).toContain("belongs to another cluster")
    const many = Array.from({ length: 500 }, (_item, i) => `subject.${i}`)
    expect(await attempt(administrator.issue({ ...everything, publish: many }))).toContain("max_connect_line")
    expect(await attempt(creds, { tls: {} })).toContain("set `tls.handshakeFirst`")
    expect(await attempt(creds, { servers: plain.url })).toContain("does not use handshake_first")
    expect(await attempt(creds, { tls: { handshakeFirst: true } })).toContain("trust its CA")

    // Without a CA file, the operating system's CAs count.
    project.write("user.creds", creds)
    const options = JSON.stringify({ servers, credsFile: "user.creds", tls: { handshakeFirst: true } })
    const program = `import { createGroup } from "lockstep/admin"
      console.log((await createGroup({ ...${options}, replicas: ["r0"], log: { copies: 1, maxBytes: 2 ** 20, maxEntryBytes: 8192 }, environment: "development" })).group)`
    const env = { SSL_CERT_FILE: join(project.folder, "ca.pem") }
    const output = execFileSync(process.execPath, ["--input-type=module", "-e", program], {
      cwd: project.folder,
      env,
    })
    expect(output.toString()).toBe("main\n")
  })
})
