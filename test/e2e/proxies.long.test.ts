// Runs the proxy settings of the manual, with only their addresses and files replaced.
import { execFileSync, spawn } from "node:child_process"
import { once } from "node:events"
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { createToken, hashToken, serveGateway } from "@lockstep/gateway"
import { findFreePorts } from "@lockstep/nats"
import { connect } from "lockstep"
import { develop } from "lockstep/develop"
import { type Browser, chromium } from "playwright-core"
import { beforeAll, describe, it } from "vitest"
import { BROWSER } from "../../framework/cli/test/browser.ts"
import { Account } from "../../services/gateway/test/actors.ts"
import { root } from "../source.ts"

const MANUAL = readFileSync(join(root, "docs/reference/http.md"), "utf8")
const PROXIES = ["nginx", "haproxy"]
const POLL = { timeout: 30_000, interval: 100 }
const token = createToken()
let [folder, servers] = ["", ""]
let browser: Browser

describe.skipIf(
  BROWSER === undefined || !PROXIES.every((name) => existsSync(`/usr/sbin/${name}`)), // get-checkers.mjs installs them
)("a browser behind", () => {
  beforeAll(async () => {
    await using stack = new AsyncDisposableStack()
    folder = stack.adopt(mkdtempSync(join(tmpdir(), "proxy-")), (path) => rmSync(path, { recursive: true }))
    const certify = "req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout - -out -"
    writeFileSync(join(folder, "bank.pem"), execFileSync("openssl", certify.split(" "), { stdio: "pipe" }))
    servers = stack.use(await develop([Account], { onEvent: () => undefined })).servers
    browser = stack.use(
      await chromium.launch({ executablePath: BROWSER ?? "", args: ["--disable-gpu", "--disable-quic"] }),
    )
    const started = stack.move()
    return () => started.disposeAsync()
  })

  it.concurrent.for(PROXIES)(
    "%s reaches each key and run, and its stream outlasts the gateways",
    async (name, { expect }) => {
      const [port = 0, ...gatewayPorts] = await findFreePorts(3)
      const callers = [{ name: "web", tokenHashes: [hashToken(token)] }]
      const serve = (index: number) =>
        serveGateway({
          connect: { servers },
          callers,
          basePath: "/api",
          port: gatewayPorts[index] ?? 0,
          onError: () => undefined,
        })
      await using first = await serve(0)
      await using second = await serve(1)
      await using stack = new AsyncDisposableStack()
      stack.use(startProxy(name, port, gatewayPorts))
      const page = await browser.newPage({
        ignoreHTTPSErrors: true,
        extraHTTPHeaders: { authorization: `Bearer ${token}` },
      })
      await expect
        .poll(async () => (await page.goto(`https://127.0.0.1:${port}/api/readyz`))?.status(), POLL)
        .toBe(200)
      const ask = (path: string, init = {}) =>
        page.evaluate<Record<string, string>>(
          `fetch(...${JSON.stringify([path, init])}).then((one) => one.json())`,
        )
      const accounts = "/api/actors/bank/Account"
      for (const key of ["a/../bob", "a//b", "100%", "%2F", "a?b#c ü"])
        expect(await ask(`${accounts}/${encodeURIComponent(key)}/ownKey`)).toBe(key)
      const { statusUrl = "" } = await ask(`${accounts}/saver/save`, { method: "POST", body: "[1]" })
      expect(await ask(statusUrl)).toMatchObject({ state: "running" })
      const large = { method: "POST", body: `[1]${" ".repeat(1_000_000)}` }
      expect(await ask(`${accounts}/a/echo`, large)).toBe(1)

      await page.evaluate(`
      var seen = [], source = new EventSource("/api/events/bank/Account?key=${name}")
      for (const type of ["started", "message", "error"]) source.addEventListener(type, () => seen.push(type))`)
      const seen = () => page.evaluate<string>("seen.join()")
      await expect.poll(seen, POLL).toBe("started")
      await Promise.all([first.close(), second.close()])
      await expect.poll(seen, POLL).toContain("error,error")
      await using client = await connect({ servers })
      await client.actor(Account, name).deposit(1)
      stack.use(await serve(1))
      await expect.poll(seen, POLL).toMatch(/error,started,message$/)
    },
  )
})

function startProxy(name: string, port: number, [a, b]: ReadonlyArray<number>): AsyncDisposable {
  const settings = (new RegExp(`\`\`\`${name}\n(.*?)\`\`\``, "s").exec(MANUAL)?.[1] ?? "")
    .replaceAll("a.example:8443", `127.0.0.1:${a}`)
    .replaceAll("b.example:8443", `127.0.0.1:${b}`)
    .replace(/ :?443 /, ` 127.0.0.1:${port} `)
    .replaceAll("/etc/ssl/private", folder)
  const file = join(folder, `${name}.conf`)
  const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((use) => `${use}_temp_path ${use};`)
  const nginx = `daemon off; master_process off; pid pid; error_log stderr emerg; events {} http { access_log off; ${paths.join(" ")} ${settings} }`
  writeFileSync(file, name === "nginx" ? nginx : `global\n  maxconn 100\n${settings}`)
  const args = name === "nginx" ? ["-p", folder, "-c", file] : ["-f", file]
  const child = spawn(`/usr/sbin/${name}`, args, { stdio: ["ignore", "ignore", "inherit"] })
  const exited = once(child, "exit")
  return { [Symbol.asyncDispose]: async () => void (child.kill(), await exited) }
}
