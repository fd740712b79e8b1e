import { once } from "node:events"
import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import { text as readText } from "node:stream/consumers"
import { connectDynamic, type DynamicClient } from "lockstep/dynamic"
import { chromium, type Page } from "playwright-core"
import { beforeAll, describe, expect, it, vi } from "vitest"
import { BROWSER, violationsOf } from "./browser.ts"
import { SHOP } from "./console-project.ts"
import { LONG_POLL } from "./dev-project.ts"
import { Project } from "./program.ts"

const VISITORS = 100_000
const HOSTILE = `"><img src=x onerror=alert(1)></textarea><script>alert(2)</script>/../?#&\u202E`
/** The same text, as the console shows it. */
const SHOWN = HOSTILE.replace("\u202E", String.raw`\u202e`)

describe.skipIf(
  BROWSER === undefined, // needs Chromium on PATH
)("the console of lockstep dev", () => {
  let [client, page, url] = [] as unknown as [DynamicClient, Page, string] // set before the tests
  const complaints: Array<string> = []

  const call = async (type: string, key: string, method: string, ...args: ReadonlyArray<unknown>) =>
    (await client.call(`shop/${type}`, key, method, args)).result
  const region = (name: string) => page.getByRole("region", { name, exact: true })
  const rows = (name: string) => page.getByRole("table", { name }).locator("tbody tr").allInnerTexts()
  const follow = (name: string | RegExp) => page.getByRole("link", { name }).first().click()
  const press = (name: string) => page.getByRole("button", { name }).click()
  const openWallet = (key: string, method = "deposit") =>
    page.goto(`${url}actor?${new URLSearchParams({ class: "shop/Wallet", key, method }).toString()}`)
  const expectText = (name: string, text: string) =>
    expect.poll(() => region(name).innerText(), LONG_POLL).toContain(text)
  const expectAccessible = async (name: string) => expect(await violationsOf(page, name)).toEqual([])
  const runSql = async (query: string) => {
    await page.goto(`${url}sql`)
    await page.getByRole("textbox").fill(query)
    await press("Run")
  }

  beforeAll(async () => {
    await using stack = new AsyncDisposableStack()
    const dev = stack.use(new Project({ "actors.ts": SHOP })).start("dev", "actors.ts")
    stack.defer(async () => void (dev.child.kill(), await dev.ended))
    const browser = stack.use(
      await chromium.launch({ executablePath: BROWSER ?? "", args: ["--disable-gpu", "--disable-quic"] }),
    )
    await vi.waitFor(() => expect(dev.output.stderr).toMatch(/Ready in|Next:/), LONG_POLL)
    expect(dev.output.stderr).toContain("Ready in")
    const [servers = "", address = ""] = dev.output.stdout.match(/\w+:\/\/\S+/g) ?? []
    url = address
    client = stack.use(
      await connectDynamic({ servers, callerName: "storefront", limits: { deadlineMs: LONG_POLL.timeout } }),
    )
    // The dissent happens before the console's first request.
    await call("Wallet", "ada", "deposit", 10_000)
    await call("Wallet", "ada", "pay", "order-1041", 2000)
    await call("Wallet", "ada", "pay", "order-1042", 4250)
    page = await browser.newPage()
    page.setDefaultTimeout(LONG_POLL.timeout)
    page.on("pageerror", ({ message }) => complaints.push(message))
    page.on("dialog", (dialog) => complaints.push(dialog.message()))
    page.on(
      "console",
      (line) => line.text().includes("Content Security Policy") && complaints.push(line.text()),
    )
    const kept = stack.move()
    return () => kept.disposeAsync()
  }, 180_000)

  it("shows an earlier dissent: the command, each replica's answer and the differing fields", async () => {
    await page.goto(`${url}dissents`)
    await page.getByRole("link", { name: 'shop/Wallet("ada").pay' }).waitFor()
    await expect.poll(() => page.getByRole("status").innerText(), LONG_POLL).toBe("diverged")
    await expectAccessible("dissents")
    await follow('shop/Wallet("ada").pay')
    await expectText("Command", '["order-1042", 4250]')
    await expect
      .poll(() => rows("Answers"), LONG_POLL)
      .toEqual([
        expect.stringMatching(/^r0\s+majority\s+.*fee: 63/),
        expect.stringMatching(/^r1\s+majority\s+.*fee: 63/),
        expect.stringMatching(/^r2\s+dissent\s+.*fee: 64/),
      ])
    expect(await rows("Differences")).toEqual([
      expect.stringMatching(/^cents\s+3657\s+3657\s+3656$/),
      expect.stringMatching(/^payments\.get\("order-1042"\)\.fee\s+63\s+63\s+64$/),
    ])
    await expectAccessible("dissent")
  })

  it("keeps the user's typing while the state changes, calls, and shows timers and events", async () => {
    await openWallet("grace")
    await expectText("State", "This actor does not exist")
    await page.getByLabel("cents").pressSequentially("12")
    await call("Wallet", "grace", "deposit", 500, "gift")
    await expectText("State", "cents: 500")
    await page.keyboard.type("50")
    await press("Call deposit")
    await expectText("Result", "1750")
    await page.reload()
    expect(await call("Wallet", "grace", "balance")).toBe(1750)
    expect(await rows("Timers")).toEqual([expect.stringMatching(/^expiry.*expire.*"unused"/s)])
    expect(await rows("Events")).toEqual([expect.stringContaining("1250"), expect.stringContaining('"gift"')])
    await page.getByRole("link", { name: "Open trace" }).waitFor()
    await expectAccessible("actor")
  })

  it("pages through a table, whose keys and values stay text", async () => {
    await call("Shelf", "a", "fill", HOSTILE, 4)
    await call("Shelf", "a", "fill", "acme", 1500)
    await page.goto(`${url}actor?class=shop/Shelf&key=a`)
    await expectText("Table stock", "1,504 entries")
    await expectText("Table returns", "The table is empty.")
    expect(await region("Table stock").textContent()).toContain(SHOWN.slice(1))
    expect(await page.locator("main img, main script").count()).toBe(0)
    await expectAccessible("table")
    await follow(/^Next$/)
    await expectText("Table stock", '["acme", 35]')
    expect(await rows("Table stock")).toHaveLength(20)
    await expectAccessible("table-next")
    await follow(/^First$/)
    await expectText("Table stock", '["acme", 0]')
  })

  it("builds fields from the schema, names a wrong argument, and shows a method's own error", async () => {
    await openWallet("grace", "reward")
    await page.getByLabel("points").fill("9007199254740993")
    await page.getByLabel("tier").selectOption('"silver"')
    await page.getByLabel("details").fill("{ reason")
    await press("Call reward")
    await expectText("Result", "details is not valid JSON")
    await expectAccessible("actor-invalid")
    await page.getByLabel("details").fill('{ "reason": "loyal" }')
    await press("Call reward")
    await expectText("Result", "9007199254740993n")
    await expectText("State", 'Set { "new", "silver", "loyal" }')

    await follow(/^pay$/)
    await page.getByLabel("order").fill("order-7")
    await page.getByLabel("cents").fill("2000")
    await press("Call pay")
    await expectText("Result", "{ missing: 250 }")
  })

  it("shows a hostile key, state, error, span and dead letter as text", async () => {
    const expectOnlyText = async () => {
      await expect.poll(() => page.locator("main").textContent(), LONG_POLL).toContain(SHOWN.slice(1))
      expect(await page.locator("main img, main script").count()).toBe(0)
    }
    await call("Wallet", HOSTILE, "deposit", 1, HOSTILE)
    await call("Wallet", HOSTILE, "pay", HOSTILE, 0)
    await call("Order", HOSTILE, "place", HOSTILE, 99)
    await page.goto(`${url}actors?class=shop/Wallet`)
    await follow(SHOWN)
    await expectText("State", "cents: 1")
    await follow(/^expire$/)
    await page.getByLabel("reason").fill(HOSTILE)
    await press("Call expire")
    await expectText("Result", `RangeError: cannot expire: ${SHOWN}`)
    await expectOnlyText()
    await follow("Open trace")
    await expectOnlyText()
    for (const name of ["Calls", "Errors", "Dead letters"]) {
      await follow(new RegExp(`^${name}`))
      await expectOnlyText()
      await expectAccessible(name.toLowerCase().replace(" ", "-"))
    }
    await expectText("Group main", "InsufficientFunds")
    await follow(/^Errors/)
    expect(await page.locator("pre").first().innerText()).toMatch(/at Wallet\.expire .*actors\.ts:\d+/)
  })

  it("starts a run, shows its steps and its waits, cancels it, and lists runs by state", async () => {
    const steps = () => region("Timeline").locator(".step").allInnerTexts()
    const quick = String(await call("Order", "order-1050", "subscribe", HOSTILE, 20))
    await page.goto(`${url}actor?class=shop/Order&key=order-1051&method=subscribe`)
    await page.getByLabel("owner").fill("edsger")
    await page.getByLabel("trialMs").fill(String(30 * 86_400_000))
    await press("Start subscribe")
    await expectText("Runs", "running")
    await follow("Open run")
    await expectText("Waiting for", "last error: RangeError")
    expect(await steps()).toEqual([
      expect.stringMatching(/Wallet\("edsger"\)\.deposit.*Arguments\s+500\s+"trial credit"\s+Result\s+500/s),
      expect.stringMatching(/\.pay InsufficientFunds/),
      expect.stringMatching(/Sleep waiting until \d{4}-/),
      expect.stringMatching(/Effect remind edsger waiting attempt 1/),
    ])
    await page.getByRole("link", { name: "Open trace" }).waitFor()
    await expectAccessible("run-waiting")
    await press("Cancel run")
    await expectText("Error", "Cancelled")
    expect((await steps()).at(-1)).toMatch(/\.pay undo/)
    expect(await page.getByRole("button").allInnerTexts()).toEqual(["Restart run"])
    await expectAccessible("run-cancelled")

    await client.run(quick).result()
    await follow(/^Runs/)
    expect(await rows("Runs")).toEqual([
      expect.stringMatching(/cancelled.*order-1051/s),
      expect.stringMatching(/completed.*order-1050/s),
    ])
    await expectAccessible("runs")
    await follow("completed")
    await follow("subscribe")
    await expectText("Result", "{ fee: 3 }")
    await expectText("Timeline", `remind ${SHOWN}`)
    expect(await page.locator("main img, main script").count()).toBe(0)
    await follow(/^shop\/Wallet/)
    expect(await page.getByRole("heading", { level: 1 }).innerText()).toBe(SHOWN)
  })

  it("resumes a suspended run, terminates runs after a dry run, and restarts one", async () => {
    const id = String(await call("Order", "order-1060", "invoice", { total: 12 }))
    await page.goto(`${url}run?id=${id}`)
    await expectText("Suspended", "the effect has used up its attempts")
    await expectText("Input", "{ total: 12 }")
    await expectText("Timeline", "() => order.total > 0")
    await press("Resume run")
    await expect.poll(() => region("Timeline").getByText("no paper").count(), LONG_POLL).toBe(2)
    await expectAccessible("run-suspended")
    await page.goto(`${url}runs?state=suspended`)
    await expectAccessible("runs-suspended")
    await follow("Terminate all")
    await expectText("Dry run", "This would terminate 1 run: 1 suspended.")
    await expectAccessible("runs-dry-run")
    await press("Terminate 1 run")
    await expectText("Outcome", "Now: 1 terminated.")
    await follow("invoice")
    await press("Restart run")
    await expectText("Suspended", "the effect has used up its attempts")
    expect(page.url()).not.toContain(id)
  })

  it("answers a SQL query with users' text as text, and runs nothing but a query", async () => {
    await runSql("-- the richest\nselect key, cents, tags from Wallet order by cents desc")
    await expectText("Result", SHOWN)
    await expectAccessible("sql")
    await runSql("vacuum into 'copy.db'")
    await page.getByText("must be one SELECT statement").waitFor()
  })

  it("shows a SQL result's values in the order of its columns, and links its keys", async () => {
    await runSql(
      `select key as owner, cents as "2024", points, tags, payments\nfrom Wallet where key = 'ada'`,
    )
    await expectText("Result", "ada")
    expect(await page.getByRole("columnheader").allInnerTexts()).toEqual([
      "owner",
      "2024",
      "points",
      "tags",
      "payments",
    ])
    expect(await rows("Rows")).toEqual([expect.stringMatching(/\dn\s+Set { "new".*Map\(\d\).*at: \d{4}-/s)])
    await expectAccessible("sql-values")
    await follow("ada")
    await expectText("State", "order-1041")
  })

  it("downloads all rows of a SQL result, and stops a query that outgrows its memory", async () => {
    const numbers = "with recursive n(i) as (select 1 union all select i + 1 from n limit 600)\n"
    await runSql(`${numbers} select i, '=é\u202E' as text from n`)
    await expectText("Result", "The first 500 rows")
    const download = async (name: string) => {
      const [file] = await Promise.all([page.waitForEvent("download"), press(name)])
      return readText(await file.createReadStream())
    }
    expect(await download("Download CSV")).toMatch(/^i,text\n(\d+,"'=é\u202E"\n){600}$/)
    expect(JSON.parse(await download("Download JSON"))).toHaveLength(600)
    await runSql(`${numbers} select count(*) from (select distinct i || hex(zeroblob(700000)) from n)`)
    expect(await page.getByRole("main").innerText()).toContain("more than 512 MiB of memory")
  })

  it("shows the exception of a failed run", async () => {
    await page.goto(`${url}run?id=${String(await call("Order", "1043", "ship", { owner: "bo" }))}`)
    await expectText("Exceptions", "TypeError: Cannot read properties of undefined (reading 'city')")
    await expectText("Exceptions", "actors.ts:")
    await expectAccessible("failed-run")
  })

  it("does not let a page of another origin call or read", async () => {
    const target = `${url}call?class=shop/Visitor&key=victim&method=visit`
    const other = createServer((_, response) =>
      response
        .setHeader("content-type", "text/html")
        .end(`<form method="post" action="${target}"><button>Win</button></form>`),
    ).listen(0, "127.0.0.1")
    using _ = { [Symbol.dispose]: () => other.close().closeAllConnections() }
    await once(other, "listening")
    for (const host of ["127.0.0.1", "localhost"]) {
      await page.goto(`http://${host}:${(other.address() as AddressInfo).port}/`)
      const attempt = (...args: ReadonlyArray<unknown>) =>
        page.evaluate(`fetch(...${JSON.stringify(args)}).then((got) => got.text(), () => "")`)
      await attempt(target, { method: "POST", mode: "no-cors", body: "" })
      expect(await attempt(`${url}status.json`)).toBe("")
      await press("Win")
      await page.getByText("Nothing was called").waitFor()
    }
    await page.goto(target)
    expect(await page.getByRole("heading", { level: 1 }).innerText()).toBe("Not found")
    await expectAccessible("not-found")
    expect(await call("Visitor", "victim", "visit")).toBe(1)
  })

  it("finds an actor among 100,000, calls it and opens the call's trace", async () => {
    await page.goto("about:blank")
    for (let start = 1; start < VISITORS; start += 5000) {
      const length = Math.min(5000, VISITORS - start)
      await Promise.all(Array.from({ length }, (_, i) => call("Visitor", `visitor-${start + i}`, "visit")))
    }
    await page.goto(`${url}classes`)
    expect(await rows("Classes of main-multi-master")).toEqual([expect.stringContaining("shop/Likes")])
    await expectAccessible("classes")
    await follow("shop/Visitor")
    await expectText("Keys", "100,000 actors")
    await follow("Next")
    await expectText("Keys", "61–120 of 100,000")
    await expectAccessible("actors")
    await page.getByRole("searchbox").fill("visitor-7654")
    await press("List by prefix")
    await expectText("Keys", "11 actors")
    await page.getByRole("searchbox").fill("visitor-76543")
    await page.keyboard.press("Enter")
    await expectText("State", "visits: 1")

    await press("Call visit")
    await expectText("State", "visits: 2")
    await follow("Open trace")
    for (const replica of ["r0", "r1"]) await expectText("Waterfall", replica)
    await page.locator("summary").last().click()
    await expectText("Waterfall", "shop/Visitor")
    await expectAccessible("trace")
  }, 180_000)

  it("charts the rate and the latency, with the figures in words", async () => {
    await page.goto(url)
    const summaryOf = (name: string) => region(name).getByRole("img").getAttribute("aria-label")
    await expect.poll(() => summaryOf("Rate"), LONG_POLL).toMatch(/Calls: latest [\d.,]+\/s, highest [1-9]/)
    expect(await summaryOf("Latency")).toMatch(/p99: latest [\d.]+ [mµ]?s/)
    await expectAccessible("overview")
    expect(complaints).toEqual([])
  })
})
