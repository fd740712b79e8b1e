// The bank's calling application. It runs in the installed project, and `Load` controls it through IPC. The
// argument is the JSON of the options for `connect`.
import { randomUUID } from "node:crypto"
import { setTimeout as sleep } from "node:timers/promises"
import { connect } from "lockstep"

const { actors } = await import(new URL("actors.js", import.meta.url).href)
const client = await connect(JSON.parse(process.argv[2] ?? ""))
const accounts = actors.flatMap((actorClass) =>
  ["ada", "bob"].map((key) => ({ actorClass, key, name: `${actorClass.name}/${key}` })),
)
const acknowledged = await ask("read")
let period = newPeriod()
const wrong = []
const stopping = new AbortController()
const loops = Promise.all(accounts.map(depositUntilStopped))

const replies = {
  acknowledged: () => acknowledged,
  // The gate would refuse a build that answers a recorded query differently, and only Account has a gate.
  notes: () =>
    ask(
      "note",
      accounts.filter(({ name }) => name.startsWith("Till")),
    ),
  mail: () => client.actor(actors[1], "ada").mail(),
  charge: (keys) => Promise.all(keys.map((key) => client.actor(actors[0], key).charge())),
  period() {
    const ended = period
    period = newPeriod()
    return ended
  },
  async stop() {
    stopping.abort()
    await loops
    return { acknowledged, balances: await ask("read"), wrong }
  },
}
process.on("message", ([request, argument]) => {
  void Promise.resolve(replies[request](argument)).then((reply) => process.send?.(reply))
})
process.on("disconnect", () => process.exit())
process.send?.(acknowledged)

function newPeriod() {
  return { longest: {}, failures: [] }
}

function record(type, ms) {
  if (ms > (period.longest[type]?.ms ?? -1))
    period.longest[type] = { ms, began: new Date(Date.now() - ms).toISOString() }
}

async function ask(query, asked = accounts) {
  const results = asked.map(async ({ actorClass, key, name }) => [
    name,
    await client.actor(actorClass, key)[query](),
  ])
  return Object.fromEntries(await Promise.all(results))
}

async function depositUntilStopped(account) {
  while (!stopping.signal.aborted) {
    const startMs = performance.now()
    const balance = await depositOnce(account)
    record(account.actorClass.name, Math.round(performance.now() - startMs))
    const expected = ++acknowledged[account.name]
    if (balance !== expected && wrong.length < 10) wrong.push(`${account.name}: ${balance}, not ${expected}`)
    await sleep(50)
  }
}

/** Repeats a failed deposit under the same idempotency key, so that every deposit counts exactly once. */
async function depositOnce({ actorClass, key, name }) {
  const idempotencyKey = randomUUID()
  for (;;)
    try {
      return await client.actor(actorClass, key, { idempotencyKey }).deposit(1)
    } catch (error) {
      period.failures.push(`${name}: ${String(error)}`)
      await sleep(200)
    }
}
