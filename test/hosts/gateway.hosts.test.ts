import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { afterAll, describe, expect, it } from "vitest"
import { parse } from "yaml"
import { Bank } from "./bank.ts"
import { blocksOf } from "./guide.ts"
import { type Host, Lab } from "./lab.ts"

const NAMES = ["a.example", "b.example", "c.example"]
const lab = new Lab(NAMES)
const [a, , c] = lab.hosts as [Host, Host, Host] // one for each name
const folder = mkdtempSync(join(tmpdir(), "lockstep-bank-"))
let bank: Bank

const { gateway } = parse(blocksOf("gateway", "Describe the gateway", "yaml").join(""))
const follow = (heading: string) => lab.run(folder, blocksOf("gateway", heading).join("\n"))
const filesOn = (host: Host): string => host.run(`ls /opt/bank/deploy/${host.name} /etc/systemd/system`)

/** Polls until a query with `token` gets `status`. */
function expectStatus(token: string, status: number, port = 8443) {
  const url = `https://a.example:${port}/actors/Till/t/read`
  const curl = `curl -so /dev/null -w '%{http_code}' --cacert keys/gateway-ca.pem -H 'Authorization: Bearer ${token}' ${url}`
  return expect
    .poll(async () => (await lab.try(folder, curl)).output, { timeout: 60_000, interval: 1000 })
    .toBe(`${status}`)
}

async function install(changes: object): Promise<void> {
  const members = (prefix: string) => NAMES.map((host, i) => ({ name: `${prefix}${i}`, host }))
  const manifest = {
    group: "bank",
    actors: "actors.ts",
    log: { maxBytes: "64MiB", servers: members("n") },
    replicas: members("r"),
    callers: ["shop", "till"],
    tls: { ca: "ca.pem" },
  }
  bank.write("lockstep.yaml", JSON.stringify({ ...manifest, ...changes }))
  await follow("Install")
}

const tokenOf = (caller: string): string => bank.read(`keys/caller-${caller}.token`).trim()

afterAll(async () => {
  await lab[Symbol.asyncDispose]()
  rmSync(folder, { recursive: true })
})

describe("the gateway's page, step by step", () => {
  it("installs a gateway that serves the page's call", async () => {
    bank = await Bank.install(folder)
    await lab.start()
    await install({ gateway: { ...gateway, callers: ["shop", "till"] } })
    await lab.run(folder, "npx lockstep apply")
    await expectStatus(tokenOf("shop"), 200)
    for (const _ of ["first", "repeated"]) expect(await follow("Call it")).toMatch(/\n100$/)
    expect(a.run("stat -c '%U %a' /opt/bank/deploy/a.example/gateway.caller-shop.key")).toBe(
      "lockstep-gateway 600",
    )
    expect(filesOn(c)).not.toContain("gateway")
  })

  it("revokes a token, drops a caller with its key, and moves to a new release and a privileged port", async () => {
    const leaked = tokenOf("shop")
    await follow("Revoke a token")
    bank.writeCode({ note: "second" })
    await install({ gateway: { ...gateway, port: 443 } })
    await expectStatus(tokenOf("shop"), 200, 443)
    for (const token of [leaked, tokenOf("till")]) await expectStatus(token, 401, 443)
    expect(filesOn(a)).not.toContain("caller-till")
    const release = (await lab.run(folder, "npx lockstep build 2>/dev/null")).trim()
    expect(a.run("systemctl show -p WorkingDirectory lockstep-bank-gateway")).toContain(release)
  })

  it("removes the unit and its keys", async () => {
    await install({})
    expect(filesOn(a)).not.toContain("gateway")
  })
})
