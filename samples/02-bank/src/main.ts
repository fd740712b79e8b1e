import { ActorError, connect, Forbidden, InvalidArgument } from "lockstep"
import { startServer } from "lockstep/develop"
import { Account, Auditor } from "./account.ts"
import { startReplicas } from "./replicas.ts"

await using server = await startServer()
await using _ = await startReplicas(server.url)
const outvoted = new Set<string>()
await using client = await connect({ servers: server.url, onDissent: ({ replica }) => outvoted.add(replica) })

const owners = ["ada", "grace", "edsger", "leslie"]
for (const owner of owners) await client.actor(Account, owner).open(`${owner}@example.com`, 1000n)
const [ada, eve] = [client.actor(Account, "ada"), client.actor(Account, "eve")]

console.log("Four accounts open with 1000 each.\n")
await show("ada pays grace 300", ada.transfer("grace", 300n))
await show("grace pays ada 50", client.actor(Account, "grace").transfer("ada", 50n))
await show("eve opens an account with ada's address", eve.open("ada@example.com", 1000n))
await show("ada pays eve 100", ada.transfer("eve", 100n))
await show("ada pays grace 5000", ada.transfer("grace", 5000n))
// Arguments that fail schema validation never reach the log.
await show("ada pays grace -5", ada.transfer("grace", -5n))
await show("a client credits ada directly", ada.receive("nobody", 100n))

console.log("\nThe refused calls left no trace in ada's statement:\n")
for (const { text, amount, balance } of await ada.statement(10))
  console.log(`  ${text.padEnd(16)}${String(amount).padStart(6)}${String(balance).padStart(6)}`)

// All owners pay each other at once. Some transfers exceed the balance.
const outcomes: Array<string> = []
const totals: Array<bigint> = []
await Promise.all(
  owners.map(async (owner) => {
    for (let round = 0; round < 20; round++) {
      for (const payee of owners.filter((other) => other !== owner)) {
        const amount = BigInt(1 + Math.floor(Math.random() * 900))
        outcomes.push(await outcomeOf(client.actor(Account, owner).transfer(payee, amount)))
      }
      totals.push(await client.actor(Auditor, "main").total(owners))
    }
  }),
)
const made = outcomes.filter((outcome) => outcome === "done").length
const correct = totals.filter((total) => total === 4000n).length
console.log(`\n${made} concurrent transfers were made, and ${outcomes.length - made} refused.`)
console.log(`Meanwhile, ${correct} of ${totals.length} audits found a total of 4000.`)
console.log(`Outvoted for reporting another total: ${[...outvoted].join(", ")}.`)
process.exitCode = correct === totals.length ? 0 : 1

async function show(title: string, call: Promise<void>): Promise<void> {
  console.log(`  ${title.padEnd(42)}${await outcomeOf(call)}`)
}

/** Returns "done", or the reason for a refusal. */
async function outcomeOf(call: Promise<void>): Promise<string> {
  try {
    await call
    return "done"
  } catch (error) {
    if (error instanceof ActorError) return error.code
    if (error instanceof InvalidArgument || error instanceof Forbidden) return error.name
    throw error
  }
}
