import { type ChildProcess, fork } from "node:child_process"
import { randomUUID } from "node:crypto"
import { once } from "node:events"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { connect } from "lockstep"
import { develop } from "lockstep/develop"
import { actors } from "./actors.ts"
import { Sales } from "./sales.ts"
import { euros, Shop, until } from "./shop.ts"

// With the URL that `lockstep dev` prints, the program uses those replicas. Otherwise it starts its own.
await using stack = new AsyncDisposableStack()
const servers = process.argv[2] ?? stack.use(await develop(actors)).servers
const shop = new Shop(stack.use(await connect({ servers })), randomUUID().slice(0, 8))
const folder = stack.adopt(mkdtempSync(join(tmpdir(), "shop-")), (path) => rmSync(path, { recursive: true }))
const sales = stack.use(new Sales(join(folder, "sales.sqlite")))
let projector = startProjector()
stack.defer(() => kill(projector))

say(`\nThe shop has 5 teapots at ${euros(2400)}.\n`)
await shop.restock("teapot", 5, 2400)

await shop.topUp("Ada", 6000)
await tell("Ada tops up €60.00, and orders 2", await shop.order("Ada", { teapot: 2 }))
await tell("Ada pays", await shop.pay("Ada"))

await tell("Ben orders 3", await shop.order("Ben", { teapot: 3 }))
await tell("Ben pays with an empty wallet", await shop.pay("Ben"))
await tell("Cy orders 1", await shop.order("Cy", { teapot: 1 }))

await until(() => sales.tallyOf(shop.keyOf("Ada"), "paid").count > 0)
await kill(projector)
say("\nThe read model is killed.\n")

await tell("Ben's hold runs out", await shop.expiry("Ben"))
await shop.topUp("Cy", 2400)
await tell("Cy tops up €24.00, and orders 1", await shop.order("Cy", { teapot: 1 }))
await tell("Cy pays", await shop.pay("Cy"))

projector = startProjector()
await until(() => sales.tallyOf(shop.keyOf("Cy"), "paid").count > 0)
say("\nThe read model starts again, and goes on from its cursor.\n")
say(row(["", "orders", "expired", "paid", "wallet"]))
for (const name of ["Ada", "Ben", "Cy"]) {
  const tally = (status: "reserving" | "expired" | "paid") => sales.tallyOf(shop.keyOf(name), status)
  const counts = [tally("reserving").count, tally("expired").count].map(String)
  say(row([name, ...counts, euros(tally("paid").cents), euros(await shop.balance(name))]))
}
say(`\nCarts left: ${await shop.countCarts()}.\n`)

function startProjector(): ChildProcess {
  const file = join(folder, "sales.sqlite")
  return fork(new URL("projector.js", import.meta.url), [servers, file], { execArgv: [] })
}

async function kill(child: ChildProcess): Promise<void> {
  if (child.kill("SIGKILL")) await once(child, "exit")
}

async function tell(step: string, status: string): Promise<void> {
  const { available, sold } = await shop.count("teapot")
  say(`${step.padEnd(36)}${status.padEnd(11)}${available} available, ${sold} sold`)
}

function row([name = "", ...cells]: ReadonlyArray<string>): string {
  return name.padEnd(4) + cells.map((cell) => cell.padStart(9)).join("")
}

function say(text: string): void {
  process.stdout.write(`${text.replaceAll(/^(?=.)/gm, "  ")}\n`)
}
