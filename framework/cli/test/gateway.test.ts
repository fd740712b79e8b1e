import { execFileSync } from "node:child_process"
import { X509Certificate } from "node:crypto"
import { globSync, readFileSync, rmSync, statSync } from "node:fs"
import { hashToken } from "@lockstep/gateway"
import { describe, expect, it, vi } from "vitest"
import { parseAllDocuments } from "yaml"
import { checkCertificates } from "../src/doctor/certificates.ts"
import { failureLogOf } from "../src/gateway/failure-log.ts"
import type { GatewaySettings } from "../src/gateway/settings.ts"
import { generateMissingKeys } from "../src/keys/keys.ts"
import { listenAddressOf, withGateway } from "../src/manifest/gateway.ts"
import { readManifest } from "../src/manifest/read.ts"
import { render as compose } from "../src/render/compose.ts"
import { writeRenderedFiles } from "../src/render/files.ts"
import { render as kubernetes } from "../src/render/kubernetes.ts"
import { render as systemd } from "../src/render/systemd.ts"
import { Project } from "./program.ts"

const HOST = "bank-nats-0.bank-nats-headless.default.svc"

class GatewayProject extends Project {
  constructor(gateway: string, more = "tls: { ca: ca.pem }") {
    super({ "release/actors.js": "" })
    this.configure(gateway, more)
  }

  configure(gateway: string, more = "tls: { ca: ca.pem }"): void {
    const text = `group: bank
actors: missing.js
log: { copies: 1, servers: [{ name: n0, host: ${HOST} }] }
replicas: [{ name: r0, host: ${HOST} }]
callers: [web, till, batch]
kubernetes: { image: bank }
${more}
gateway: { ${gateway} }`
    this.write("lockstep.yaml", text)
  }

  get manifest() {
    return readManifest(this.path("lockstep.yaml"))
  }

  async keys(changes = {}): Promise<ReadonlyArray<string>> {
    return (await generateMissingKeys(this.manifest, changes)).map((path) => path.replace(/.*\//, ""))
  }

  render(): void {
    const [manifestFile, out] = [this.path("lockstep.yaml"), this.path("deploy")]
    const release = {
      id: "0".repeat(16),
      folder: this.path("release"),
      actorsModule: "",
      replicaProgram: "",
      cliProgram: "",
    }
    for (const [target, render] of Object.entries({ systemd, compose, kubernetes }))
      writeRenderedFiles(render(this.manifest, { out, root: "/opt/bank", release }), {
        out,
        target,
        manifestFile,
        group: "bank",
      })
  }

  read(name: string): string {
    return readFileSync(this.path(name), "utf8")
  }

  list(pattern: string, cwd = "."): ReadonlyArray<string> {
    return globSync(pattern, { cwd: this.path(cwd) }).toSorted()
  }

  documents(name: string) {
    return parseAllDocuments(this.read(name)).map((one) => one.toJS())
  }
}

describe("the manifest's gateway", () => {
  it.each([
    ["hosts: [localhost]", "127.0.0.1", false],
    ["hosts: [g]", "0.0.0.0", true],
    ["hosts: ['2001:db8::1']", "::", true],
    ["hosts: [g], behind_proxy: yes", "0.0.0.0", false],
    ["hosts: [g], listen: 127.0.0.1", "127.0.0.1", false],
    ["hosts: [localhost], tls: on", "127.0.0.1", true],
  ])("with %s listens on %s, with TLS: %s", (settings, address, tls) => {
    using project = new GatewayProject(`callers: [web], ${settings}`)
    const gateway = withGateway(project.manifest)?.gateway
    expect([gateway && listenAddressOf(gateway), gateway?.tls]).toEqual([address, tls])
  })

  it.each([
    ["hosts: [g], callers: [web], tls: off", "8:45: the gateway would listen on 0.0.0.0 without TLS"],
    ["hosts: [g], callers: [wbe]", "names wbe, which is not in callers; expected one of web, till, batch"],
    ["hosts: [g, G], callers: [web]", "gateway.hosts lists g twice"],
    ["hosts: [g], callers: [web], origins: ['*']", "must be a scheme and a host"],
    ["hosts: [g], callers: [web], basePath: /a/../b", "must be a path"],
    ["hosts: [g], callers: [web], webhooks: { Till.pay: till }", "to one of gateway.callers"],
    ["hosts: [g], callers: []", "must list at least one caller"],
    [`hosts: [${HOST}], callers: [web], port: 4222`, "port 4222 is used twice"],
    ["hosts: [g], callers: [web], listen: g", "must be an IP address"],
    ["hosts: [g], callers: [web], tls: maybe", "gateway.tls must be true or false"],
  ])("with %s is refused", (settings, message) => {
    using project = new GatewayProject(settings)
    expect(() => project.manifest).toThrow(message)
  })
})

describe("lockstep keys", () => {
  it("gives each served caller one private token, and keeps old ones valid until they are retired", async () => {
    using project = new GatewayProject("hosts: [localhost], callers: [web, till]")
    await project.keys()
    expect(project.list("*.token", "keys")).toEqual(["caller-till.token", "caller-web.token"])
    expect(statSync(project.path("keys/caller-web.token")).mode & 0o777).toBe(0o600)
    expect(project.read("keys/.gitignore")).toContain("*.token")
    const [old, hashes] = [
      project.read("keys/caller-web.token"),
      () => project.read("keys/caller-web.hashes"),
    ]
    rmSync(project.path("keys/caller-web.token")) // moved to the caller
    expect(await project.keys()).toEqual([])
    await project.keys({ rotateToken: "web" })
    const current = hashToken(project.read("keys/caller-web.token"))
    expect(hashes()).toBe(`${current}\n${hashToken(old)}\n`)
    expect(await project.keys({ retireToken: "caller-web" })).toEqual(["caller-web.hashes"])
    expect(hashes()).toBe(`${current}\n`)
    project.write("keys/caller-web.token", old) // from a backup
    await expect(project.keys()).rejects.toThrow("does not hold the newest token")
    await expect(project.keys({ rotateToken: "batch" })).rejects.toThrow('serves no caller named "batch"')
  })

  it("issues a certificate that the servers' CA did not sign, and never replaces the user's own", async () => {
    using project = new GatewayProject("hosts: [g], callers: [web]")
    await project.keys()
    const certificate = (name: string) => new X509Certificate(project.read(name))
    expect(certificate("keys/gateway.pem").verify(certificate("keys/gateway-ca.pem").publicKey)).toBe(true)
    expect(certificate("keys/gateway.pem").verify(certificate("ca.pem").publicKey)).toBe(false)
    const late = [...checkCertificates(project.manifest, Date.now() + 710 * 86_400_000)]
    expect(late[0]?.found).toMatch(/gateway\.pem expires on/)
    project.configure("hosts: [g], callers: [web], names: [api.example]")
    expect(await project.keys()).toEqual(["gateway.key", "gateway.pem"])
    expect(certificate("keys/gateway.pem").subjectAltName).toMatch(
      /^DNS:g, DNS:api\.example, DNS:bank-gateway,/,
    )
    project.write("keys/gateway.pem", project.read("keys/server-n0.pem"))
    expect(await project.keys()).toEqual([])
    expect(() => project.render()).toThrow(/gateway\.key is not the key of/)
  })
})

it("the gateway logs ten failures a second, and counts the others", () => {
  using now = vi.spyOn(performance, "now").mockReturnValue(1000)
  const lines: Array<object> = []
  const listener = failureLogOf({ write: (line) => lines.push(line) })
  const fail = () => listener(new Error("no quorum"), { status: 503, caller: "web", target: "Cart.add" })
  for (let i = 0; i < 25; i++) fail()
  now.mockReturnValue(2000)
  fail()
  expect(lines).toHaveLength(11)
  expect(lines.at(-1)).toMatchObject({ event: "request-failed", error: "no quorum", omitted: 15 })
})

describe("a rendered gateway", () => {
  it("gets hashes and only its callers' keys, and stays out of the copies of the manifest", async () => {
    using project = new GatewayProject(
      "hosts: [g0, g1], callers: [web], port: 443, limits: { bodyBytes: 64KiB }",
    )
    await project.keys()
    project.render()
    const token = project.read("keys/caller-web.token").trim()
    const secrets = ["gateway.caller-web.key", "gateway.key"]
    for (const folder of ["g0", "g1", "compose/gateway"])
      expect(project.list("*.key", `deploy/${folder}`)).toEqual(secrets)
    expect(project.documents("deploy/kubernetes/kustomization.yaml")[0].secretGenerator.at(-1)).toMatchObject(
      {
        files: ["ca.pem", "gateway.json", "gateway.caller-web.key", "gateway.pem", "gateway.key"],
        options: { disableNameSuffixHash: false },
      },
    )
    const archive = execFileSync("tar", ["-xzOf", project.path("deploy/g0.tar.gz")], { encoding: "utf8" })
    const texts = project.list("deploy/**/*.{json,yaml,key,service,sh}").map((path) => project.read(path))
    expect([archive, ...texts].filter((text) => text.includes(token))).toEqual([])
    expect(archive).toMatch(/^u lockstep-gateway -$/m)
    expect(archive).toMatch(/^CapabilityBoundingSet=CAP_NET_BIND_SERVICE$/m)
    expect(JSON.parse(project.read("deploy/g0/gateway.json")).serve).toMatchObject({
      port: 443,
      callers: [
        { tokenHashes: [hashToken(token)], connect: { tls: { caFile: "/opt/bank/deploy/g0/ca.pem" } } },
      ],
      limits: { bodyBytesMax: 65_536 },
    })
    expect(project.list("deploy/**/lockstep.yaml").map((path) => /gateway/.test(project.read(path)))).toEqual(
      [false, false, false],
    )
    expect(project.documents("deploy/compose/compose.yaml")[0].services.gateway.ports).toEqual(["443:8443"])
    const [deployment, service] = project
      .documents("deploy/kubernetes/group.yaml")
      .filter(({ metadata }) => metadata.name === "bank-gateway")
    expect(deployment.spec).toMatchObject({
      replicas: 2,
      template: { metadata: { labels: { "lockstep/bank-caller": "true" } } },
    })
    expect(service.spec.ports).toEqual([{ name: "https", port: 443, targetPort: 8443 }])
  })

  it("gets the variables and secrets of the exporter, and no others", async () => {
    const env = "env: { OTEL_PROPAGATORS: b3, OTEL_SERVICE_NAME: replicas, MAIL: x }"
    using project = new GatewayProject(
      "hosts: [g], callers: [web]",
      `tls: { ca: ca.pem }\n${env}\nsecrets: [OTEL_EXPORTER_OTLP_HEADERS, TOKEN]`,
    )
    await project.keys()
    for (const name of ["OTEL_EXPORTER_OTLP_HEADERS", "TOKEN"]) project.write(`keys/${name}.secret`, "key=1")
    project.render()
    const file = "gateway.OTEL_EXPORTER_OTLP_HEADERS.secret"
    const { variables, secretFiles } = JSON.parse(project.read("deploy/g/gateway.json"))
    expect({ ...variables, ...secretFiles }).toEqual({
      OTEL_PROPAGATORS: "b3",
      OTEL_EXPORTER_OTLP_HEADERS: `/opt/bank/deploy/g/${file}`,
    })
    expect(project.list("*.secret", "deploy/g")).toEqual([file])
    expect(statSync(project.path(`deploy/g/${file}`)).mode & 0o777).toBe(0o600)
  })

  it.each([
    [{ OTEL_SDK_DISABLED: "true", OTEL_LOGS_EXPORTER: "none", OTEL_CONFIG_FILE: "/etc/otel.yaml" }, {}],
    [{ OTEL_RESOURCE_ATTRIBUTES: "team=a" }, { OTEL_METRICS_EXPORTER: "Prometheus" }],
    [{ OTEL_METRICS_EXPORTER: "none" }, { OTEL_RESOURCE_ATTRIBUTES: "team=a,service.name=b" }],
  ])("gets %j, but not the replicas' own %j", async (shared, own) => {
    const env = JSON.stringify({ ...shared, ...own })
    using project = new GatewayProject("hosts: [g], callers: [web]", `tls: { ca: ca.pem }\nenv: ${env}`)
    await project.keys()
    project.render()
    expect(JSON.parse(project.read("deploy/g/gateway.json")).variables).toEqual(shared)
  })

  it("logs in to an existing cluster, and Compose publishes its plain port only on loopback", async () => {
    using project = new GatewayProject(
      "hosts: [g], callers: [web], behindProxy: true",
      "existingCluster: { login: creds, domain: hub }",
    )
    await project.keys()
    for (const holder of ["operator", "replica-r0"]) project.write(`keys/${holder}.creds`, holder)
    expect(() => project.render()).toThrow("caller-web.creds does not exist")
    project.write("keys/caller-web.creds", "web")
    project.render()
    const { serve }: GatewaySettings = JSON.parse(project.read("deploy/compose/gateway/gateway.json"))
    expect(serve.callers[0]?.connect).toMatchObject({
      credsFile: "/etc/lockstep/gateway.caller-web.creds",
      jetStreamDomain: "hub",
    })
    expect(project.read("deploy/compose/gateway/gateway.caller-web.creds")).toBe("web")
    expect(project.documents("deploy/compose/compose.yaml")[0].services.gateway.ports).toEqual([
      "127.0.0.1:8443:8443",
    ])
  })

  it("needs TLS or a proxy in a container, which cannot listen on loopback", async () => {
    using project = new GatewayProject("hosts: [localhost], callers: [web]")
    await project.keys()
    expect(() => project.render()).toThrow("would listen on 0.0.0.0 without TLS")
  })
})
