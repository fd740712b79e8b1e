import { type ChildProcess, fork } from "node:child_process"
import { randomUUID } from "node:crypto"
import { once } from "node:events"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { ActorError, connect } from "lockstep"
import { develop } from "lockstep/develop"
import { actors } from "./actors.ts"
import type { OrderStatus } from "./checkout.ts"
import { Sales, type Tally } from "./sales.ts"
import { euros, type Purchase, Shop, until } from "./shop.ts"

// With the URL that `lockstep dev` prints, the program uses those replicas. Otherwise it starts its own.
await using stack = new AsyncDisposableStack()
const servers = process.argv[2] ?? stack.use(await develop(actors)).servers
const shop = new Shop(stack.use(await connect({ servers })), randomUUID().slice(0, 8))
const folder = stack.adopt(mkdtempSync(join(tmpdir(), "shop-")), (path) => rmSync(path, { recursive: true }))
const sales = stack.use(new Sales(join(folder, "sales.sqlite")))
let projector = startProjector()
stack.defer(() => kill(projector))

await shop.restock("teapot", 5, 2400)
await shop.topUp("Ada", 3000)
await shop.topUp("Ben", 1000)
say(`\nThe shop has 5 teapots at ${euros(2400)}. A wallet pays what it can, and a card pays the rest.`)
say(`Ada has ${euros(3000)} in her wallet, Ben has ${euros(1000)}, and Cy has nothing.\n`)
say(stepRow("", "checkout", ["available", "sold", "wallet"]))

const ada = await shop.order("Ada", { teapot: 2 })
await tell("Ada", "orders 2", "waits")
await ada.order.confirm()
await tell("Ada", "confirms", await outcomeOf(ada))

const ben = await shop.order("Ben", { teapot: 3 })
await tell("Ben", "orders 3", "waits")
await tell("Cy", "orders 1", await outcomeOf(await shop.order("Cy", { teapot: 1 })))
await ben.order.confirm()
await tell("Ben", "confirms", await outcomeOf(ben))

await until(() => sales.tallyOf(shop.keyOf("Ada"), "paid").count > 0)
await kill(projector)
say("\nThe read model is killed.\n")

const again = await shop.order("Ben", { teapot: 2 })
await tell("Ben", "orders 2", "waits")
await again.run.cancel()
await tell("Ben", "cancels", await outcomeOf(again))
await tell("Ben", "orders 1, and leaves", await outcomeOf(await shop.order("Ben", { teapot: 1 }, 1)))

const cy = await shop.order("Cy", { teapot: 1 })
await tell("Cy", "orders 1", "waits")
await cy.order.confirm()
await tell("Cy", "confirms", await outcomeOf(cy))

projector = startProjector()
await until(() => sales.tallyOf(shop.keyOf("Cy"), "paid").count > 0)
say("\nThe read model starts again, and goes on from its cursor.\n")
say(row(["", "orders", "undone", "paid"]))
for (const name of ["Ada", "Ben", "Cy"]) {
  const tally = (status: OrderStatus): Tally => sales.tallyOf(shop.keyOf(name), status)
  say(row([name, String(tally("placed").count), String(tally("undone").count), euros(tally("paid").cents)]))
}
say(`\nCarts left: ${await shop.countCarts()}.\n`)

function startProjector(): ChildProcess {
  const file = join(folder, "sales.sqlite")
  return fork(new URL("projector.js", import.meta.url), [servers, file], { execArgv: [] })
}

async function kill(child: ChildProcess): Promise<void> {
  if (child.kill("SIGKILL")) await once(child, "exit")
}

/** Waits for the end of a checkout. A run that has failed has undone its steps by then. */
async function outcomeOf({ run }: Purchase): Promise<string> {
  try {
    return `paid, ${euros((await run.result()).cardCents)} by card`
  } catch (error) {
    if (error instanceof ActorError) return `undone: ${error.code}`
    throw error
  }
}

async function tell(shopper: string, step: string, outcome: string): Promise<void> {
  const { available, sold } = await shop.count("teapot")
  const wallet = euros(await shop.balance(shopper))
  say(stepRow(`${shopper} ${step}`, outcome, [String(available), String(sold), wallet]))
}

function stepRow(step: string, outcome: string, figures: ReadonlyArray<string>): string {
  return step.padEnd(27) + outcome.padEnd(22) + figures.map((figure) => figure.padStart(9)).join("")
}

function row([name = "", ...cells]: ReadonlyArray<string>): string {
  return name.padEnd(4) + cells.map((cell) => cell.padStart(9)).join("")
}

function say(text: string): void {
  process.stdout.write(`${text.replaceAll(/^(?=.)/gm, "  ")}\n`)
}
