import { spawn } from "node:child_process"
import { once } from "node:events"
import { join } from "node:path"
import { chromium, type Page } from "playwright-core"
import { expect, it } from "vitest"
import { BROWSER, violationsOf } from "../../framework/cli/test/browser.ts"
import { buildPackage } from "../package.ts"
import { root } from "../source.ts"

await buildPackage()

it.skipIf(
  BROWSER === undefined, // needs Chromium on PATH
)("a shopper buys in a browser, sees the order change, and is refused what is another's", async () => {
  await using browser = await chromium.launch({
    executablePath: BROWSER ?? "",
    args: ["--disable-gpu", "--disable-quic"],
  })
  const program = join(root, "samples/07-shop/dist/storefront.js")
  using shop = spawn(process.execPath, [program], { stdio: ["ignore", "pipe", "inherit"] })
  const url = /http\S+/.exec(String(await once(shop.stdout, "data")))?.[0] ?? ""
  const { gateway } = (await (await fetch(`${url}session`)).json()) as { gateway: string }
  expect(new URL(gateway).origin).not.toBe(new URL(url).origin)
  const [ada, ben] = [await browser.newPage(), await browser.newPage()]
  for (const [name, page] of Object.entries({ Ada: ada, Ben: ben })) {
    await page.goto(url)
    await press(page, name)
    await page.getByText("in stock").waitFor()
    await page.getByLabel("Pieces").fill("2")
    await press(page, "Buy")
    await page.getByText("Reserved for €48.00").waitFor()
  }
  expect(await violationsOf(ada, "storefront")).toEqual([])

  const { key, statusUrl, cancelUrl } = JSON.parse(await ben.evaluate("sessionStorage.ben"))
  const refused = [
    ["GET", "/actors/shop/Wallet/ben/balance"],
    ["POST", `/actors/shop/Order/${key}/confirm`],
    ["POST", "/actors/shop/Order/ada%2F2/checkout", '["ben", {"teapot": 1}]'],
    ["POST", "/actors/shop/Stock/teapot/restock", "[1, 0]"],
    ["GET", `/events/shop/Order?key=${key}`],
    ["GET", "/events/shop/Order"],
    ["GET", statusUrl],
    ["POST", cancelUrl],
  ]
  for (const [method, path, body] of refused) {
    const call = JSON.stringify([gateway + path, { method, body, credentials: "include" }])
    expect([path, await ada.evaluate(`fetch(...${call}).then(({ status }) => status)`)]).toEqual([path, 403])
  }

  await press(ada, "Confirm")
  await ada.getByText("€30.00 came from your wallet, and €18.00 from your card.").waitFor()
  expect(await ada.getByRole("listitem").allInnerTexts()).toEqual([
    "Placed",
    "Reserved for €48.00",
    "Confirmed",
    "Paid",
  ])
  await ben.reload()
  await press(ben, "Cancel")
  await ben.getByText("You have cancelled the order.").waitFor()
  expect(await ben.locator("#figures").innerText()).toBe("10 in stock. Your wallet has €30.00.")
  shop.kill("SIGINT")
  expect(await once(shop, "exit")).toEqual([0, null])
})

const press = (page: Page, name: string) => page.getByRole("button", { name }).click()
