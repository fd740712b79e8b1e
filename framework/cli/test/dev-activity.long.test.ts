import { once } from "node:events"
import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import { text } from "node:stream/consumers"
import { pathToFileURL } from "node:url"
import { linkGroups } from "@lockstep/operator"
import type { RecentCall, Trace } from "@lockstep/operator/readers"
import { DEV_SERVER_NAME } from "@lockstep/runtime"
import { trace } from "@opentelemetry/api"
import { connect } from "lockstep"
import { startServer } from "lockstep/develop"
import { ReplicaProcess } from "lockstep/replica"
import { assert, describe, expect, it, vi } from "vitest"
import { startDevActivity } from "../src/dev/dev-activity.ts"
import { counterFiles, LONG_POLL, startDev } from "./dev-project.ts"
import { Project } from "./program.ts"

const REPLICAS = ["r0", "r1", "r2"]

const SHOP = `
import { trace } from "@opentelemetry/api"
import { Command, lastWriteWins, leaderless, multiMaster, primaryBackup, Replicated, stateMachine } from "lockstep"
function replicate(actorClass, options) {
  for (const name of Object.getOwnPropertyNames(actorClass.prototype).slice(1))
    Command()(actorClass.prototype, name, Object.getOwnPropertyDescriptor(actorClass.prototype, name))
  Replicated({ name: actorClass.name, version: 1, ...options })(actorClass)
}
export class Order {
  count = 0
  place(context) { context.send(Stock, "s").reserve() }
  expire(context) { context.log.warn("expired", { at: 1 }) }
  add() { return ++this.count }
  crash() { throw new TypeError("by mistake") }
}
export class Stock {
  async reserve(context) {
    await trace.getTracer("shop").startActiveSpan("own work", async (span) => { await null; span.end() })
    context.send(Order, "o", { after: 10 }).expire()
  }
}
export class Likes { count = 0; add() { return ++this.count } }
export class Cart { count = 0; add() { return ++this.count } }
replicate(Order, { messaging: true, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
replicate(Stock, { messaging: true, group: "stock", mode: primaryBackup({ replication: "synchronous" }) })
replicate(Likes, { group: "likes", mode: multiMaster({ conflicts: lastWriteWins() }) })
replicate(Cart, { group: "carts", mode: leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() }) })
export const actors = [Order, Stock, Likes, Cart]`

type AnyClass = new () => { place(): void; add(): number; crash(): void }

/** Runs the parts of `lockstep dev` that trace. Replica r2 also exports to a collector of the user's. */
async function startShop() {
  await using stack = new AsyncDisposableStack()
  const project = stack.use(new Project({ "actors.js": SHOP }))
  const { url: servers } = stack.use(await startServer({ config: `server_name: ${DEV_SERVER_NAME}` }))
  const activity = stack.use(await startDevActivity({ servers }))
  const exported: Array<string> = []
  const collector = createServer((request, response) => {
    void text(request).then((body) => response.end(void exported.push(body)))
  })
  await once(collector.listen(0, "127.0.0.1"), "listening")
  stack.defer(() => void collector.close())
  const { port } = collector.address() as AddressInfo // a TCP server
  const exporter = { OTEL_EXPORTER_OTLP_ENDPOINT: `http://127.0.0.1:${port}`, OTEL_BSP_SCHEDULE_DELAY: "50" }
  const settings = { servers, module: project.path("actors.js"), createReplicas: REPLICAS.join() }
  const replicas = REPLICAS.map((replica) => {
    const env = { ...activity.replicaEnv, ...(replica === "r2" && exporter) }
    return stack.use(new ReplicaProcess({ ...settings, replica, dataDir: project.path(replica) }, env))
  })
  await Promise.all(replicas.map((one) => one.start()))
  await linkGroups({ servers, groups: ["main", "stock"] })
  await activity.follow(["main", "stock", "likes", "carts"])
  const classes: Record<"Order" | "Likes" | "Cart", AnyClass> = await import(
    pathToFileURL(settings.module).href
  )
  const client = stack.use(await connect({ servers, limits: { deadlineMs: LONG_POLL.timeout } }))
  /** Waits for the newest call of a method, and for its trace to have these spans. */
  const traceOf = (target: string, expected: Readonly<Record<string, number>>) =>
    vi.waitFor(async (): Promise<{ call: RecentCall } & Trace> => {
      const call = (await activity.look()).calls.find(({ type, method }) => `${type}/${method}` === target)
      const found = activity.trace(call?.traceId ?? "") ?? assert.fail(`${target} has no trace`)
      const names = Map.groupBy(found.spans, ({ name }) => name)
      expect(Object.fromEntries([...names].map(([name, all]) => [name, all.length]))).toMatchObject(expected)
      return { call: call ?? assert.fail(), ...found }
    }, LONG_POLL)
  const all = stack.move()
  return {
    ...classes,
    activity,
    client,
    replicas,
    exported,
    traceOf,
    [Symbol.asyncDispose]: () => all.disposeAsync(),
  }
}

describe("lockstep dev", () => {
  it("traces the calls of its own process, and of a client without tracing, in all modes", async () => {
    await using shop = await startShop()
    const { Order, Likes, Cart, activity, client, traceOf } = shop
    const order = client.actor(Order, "o")

    const own = activity.traced?.(() => order.crash())
    await expect(own?.result).rejects.toThrow("TypeError")
    const failed = await traceOf("Order/crash", { "Order/crash": 1, "apply Order/crash": 3 })
    expect(failed).toMatchObject({ traceId: own?.traceId, call: { outcome: "failed", code: "TypeError" } })
    expect(failed.spans[0]).toMatchObject({ depth: 0, source: "lockstep dev", error: expect.any(String) })
    const applied = failed.spans.filter(({ name }) => name.startsWith("apply"))
    expect(applied.map(({ source, depth, error }) => [source, depth, error].join()).toSorted()).toEqual(
      REPLICAS.map((replica) => `${replica},3,by mistake`),
    )
    expect(applied[0]?.events[0]?.attributes["exception.stacktrace"]).toContain("actors.js")
    await expect.poll(() => shop.exported.join(), LONG_POLL).toContain("apply Order/crash")

    trace.disable() // from here on, this process is a client without an SDK
    await order.place()
    const chain = {
      "apply Order/place": 3,
      "process Stock/reserve": 1,
      "own work": 1,
      "fire Order/expire": 3,
    }
    const { spans, traceId } = await traceOf("Order/place", chain)
    expect(await traceOf("Order/expire", chain)).toMatchObject({ traceId, call: { kind: "timer" } })
    expect(spans.findLast(({ name }) => name === "apply Order/expire")?.events).toMatchObject([
      { name: "log", attributes: { level: "warn", message: "expired", fields: '{"at":1}' } },
    ])
    for (const { log } of shop.replicas)
      expect(log.filter(({ event }) => event === "actor-log")).toMatchObject([{ traceId, method: "expire" }])
    await Promise.all([client.actor(Likes, "l").add(), client.actor(Cart, "c").add()])
    await traceOf("Likes/add", { "apply Likes/add": 1, replicate: 2 })
    await traceOf("Cart/add", { "apply Cart/add": 1, "quorum write": 1 })

    for (let round = 0; round < 10; round++)
      await Promise.all(Array.from({ length: 2000 }, () => order.add()))
    const counted = async (): Promise<number | undefined> =>
      (await activity.look()).series[0]?.points.reduce((sum, point) => sum + point.callsPerSecond, 0)
    await expect.poll(counted, LONG_POLL).toBe(20_003)
    const { calls, notes } = await activity.look()
    expect(calls).toHaveLength(200)
    expect(notes).toContainEqual(expect.stringContaining("only a sample"))
    // Spans travel apart from the list of calls, and may arrive later.
    const untraced = () => calls.filter((call) => activity.trace(call.traceId ?? "") === undefined)
    await expect.poll(untraced, LONG_POLL).toEqual([])
  }, 120_000)

  it("prints each line of context.log once, and not again after a reload", async () => {
    const files = counterFiles()
    const logging = files["actors.ts"].replace(
      "add(): number {",
      'add(context: import("lockstep").ActorContext): number { context.log.info("adding", { to: this.count });',
    )
    using project = new Project({ ...files, "actors.ts": logging })
    await using dev = await startDev(project)
    await dev.counter.add()
    await dev.waitForOutput('INFO  Counter("a").add: adding to=0 trace=')
    project.write("step.ts", "export const STEP: number = 2")
    await dev.waitForOutput("Reloaded")
    await dev.counter.add()
    await expect(dev.counter.fail()).rejects.toThrow("Error")
    await dev.waitForOutput("by mistake")
    expect(dev.output.stderr.match(/adding to=\d/g)).toEqual(["adding to=0", "adding to=1"])
  }, 120_000)
})
