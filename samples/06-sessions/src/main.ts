import { connect, NoQuorum, OutcomeUnknown } from "lockstep"
import { startServer, TcpRelay } from "lockstep/develop"
import { Machine, NAMES } from "./machine.ts"
import { printParagraph, printCounts } from "./report.ts"
import { Session } from "./session.ts"

const KEYS = Array.from({ length: 100 }, (_, i) => `visitor-${i}`)

await using server = await startServer()
await using stack = new AsyncDisposableStack()
const machines = await Promise.all(
  NAMES.map(async (name) => stack.use(new Machine(name, await TcpRelay.start(server.url)))),
)
await Promise.all(machines.map((machine) => machine.process.start()))
await using client = await connect({ servers: server.url, limits: { deadlineMs: 5000 } })

await Promise.all(KEYS.map((key) => client.actor(Session, key).visit("/home")))
printParagraph(`${KEYS.length} visitors open /home. Each session is stored on three of five replicas.`)
await printCounts(machines, ["sessions"], (total) => total("sessions") === 3 * KEYS.length)

const [killed, cutOff] = machines
await killed?.process.kill()
cutOff?.relay.cut()
const failed = (await Promise.all(KEYS.map(openCart))).filter((error) => error !== undefined)
printParagraph(
  "r0 is killed, and r1 is cut off. Every visitor opens /cart.",
  `${KEYS.length - failed.length} calls succeed. ${failed.length} sessions are stored on both r0 and r1, and have no quorum.`,
  `Reading one replica (r = 1) finds ${await pages({ r: 1 })}.`,
)
await printCounts(machines, ["hints"], (total) => total("hints") > 0)

cutOff?.relay.restore()
await killed?.process.start()
await Promise.all(failed.map((error) => client.retry(error)))
printParagraph(`Both are back, and the ${failed.length} calls are retried.`)
await printCounts(machines, ["hints", "delivered", "repaired"], (total) => total("hints") === 0)
printParagraph(`Reading all three (r = 3) finds ${await pages({ r: 3 })}.`)

/** Visits /cart. Returns the error if too few replicas reply. */
async function openCart(key: string): Promise<NoQuorum | OutcomeUnknown | undefined> {
  try {
    await client.actor(Session, key).visit("/cart")
    return undefined
  } catch (error) {
    if (error instanceof NoQuorum || error instanceof OutcomeUnknown) return error
    throw error
  }
}

/** Reads every session from `r` replicas, and describes how many visitors are at each page. */
async function pages(quorum: { readonly r: number }): Promise<string> {
  const found = await Promise.all(KEYS.map((key) => client.actor(Session, key, quorum).lastPage()))
  return [...Map.groupBy(found.toSorted(), (page) => page)]
    .map(([page, all]) => `${all.length} at ${page}`)
    .join(" and ")
}
