import { execSync } from "node:child_process"
import { once } from "node:events"
import { SourceMap } from "node:module"
import { setTimeout as sleep } from "node:timers/promises"
import { findFreePorts } from "@lockstep/nats"
import { afterAll, beforeAll, expect, it } from "vitest"
import { findRunningDevs } from "../src/deployment/running-dev.ts"
import { LONG_POLL, startDev, VOTING } from "./dev-project.ts"
import { Project } from "./program.ts"

// The tests share one `lockstep dev --inspect`, and run in order.

const MODES = {
  Counter: VOTING,
  Payment: 'primaryBackup({ replication: "synchronous" })',
  Cart: "multiMaster({ conflicts: lastWriteWins() })",
  Profile: "leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() })",
}
const SOURCE = `import * as L from "lockstep"
const { lastWriteWins, leaderless, multiMaster, primaryBackup, stateMachine } = L
const step = Number(process.env.STEP)
${Object.entries(MODES)
  .map(
    ([name, mode]) => `@L.Replicated({ name: "${name}", version: 1, mode: ${mode} })
export class ${name} {
  count = 0
  @L.Command() add(): number {
    return (this.count += step) // in ${name}
  }
  @L.Command() quote(text: string): void {
    console.log("printed " + text)
    throw new Error("threw " + text)
  }
  @L.Command() print(): void {
    console.log(JSON.stringify({ time: "now", event: "halted", detail: "order-placed" }))
    console.error("<" + "x".repeat(300_000) + ">")
    process.stdout.write("no end of line")
  }
}`,
  )
  .join("\n")}
export const actors = [${Object.keys(MODES).join()}]`

const project = new Project({ "actors.ts": SOURCE, "local.env": "STEP=1" })
const stack = new AsyncDisposableStack()
let dev: Awaited<ReturnType<typeof startDev>>
let port = 0

beforeAll(async () => {
  stack.use(project)
  ;[port = 0] = await findFreePorts(1)
  dev = stack.use(await startDev(project, `--inspect=${port}`, "--env-file", "local.env", "--cors"))
}, 120_000)
afterAll(() => stack.disposeAsync())

it("prints a curl command that works, and records its addresses in the project", () => {
  const [curl = ""] = /curl .*/.exec(dev.output.stdout) ?? []
  expect(execSync(`${curl} --silent --noproxy "*"`, { encoding: "utf8" })).toBe("1")
  const { servers, gateway, page } = dev
  expect(findRunningDevs(project.path("src/deep"))).toMatchObject([{ servers, gateway, page }])
})

it("holds a breakpoint in each mode for longer than a lease, and nothing fails over", async () => {
  expect(dev.output.stdout).toContain(`\ndebugger 127.0.0.1:${port}\n`)
  for (const name of Object.keys(MODES)) expect(await dev.actorOf(name).add()).toBe(1)
  const before = await termsOf("main-primary-backup")
  expect(before).toHaveLength(3)
  const printed = dev.output.stderr.length
  using session = await attach()
  for (const name of Object.keys(MODES)) {
    const breakpoint = await session.breakAt(`// in ${name}`)
    const result = dev.actorOf(name).add()
    expect(await session.paused()).toBe("add")
    const held = sleep(name === "Payment" ? 3000 : 1200, "held")
    expect(await Promise.race([result, held])).toBe("held")
    await session.post("Debugger.removeBreakpoint", breakpoint)
    await session.post("Debugger.resume")
    expect(await result).toBe(2)
  }
  for (const name of Object.keys(MODES)) expect(await dev.actorOf(name).add()).toBe(3)
  expect(await termsOf("main-primary-backup")).toEqual(before)
  for (const [, group = ""] of dev.output.stdout.matchAll(/^group +(\S+):/gm))
    await expect.poll(() => dev.overview(group), LONG_POLL).toMatchObject({ health: "healthy", problems: [] })
  expect(dev.output.stderr.slice(printed).trim()).toBe("Debugger attached.")
})

it("shows every line that a command prints", async () => {
  await dev.actorOf("Payment").print()
  const lines = [
    '{"time":"now","event":"halted","detail":"order-placed"}',
    `<${"x".repeat(300_000)}>`,
    "no end of line",
  ]
  await expect
    .poll(() => lines.every((line) => dev.output.stderr.includes(`\n${line}\n`)), LONG_POLL)
    .toBe(true)
})

it("serves a local page with --cors, and shows its text without control characters", async () => {
  const [text, origin] = ["a\u001B]0;b\u0007\u009B\u202E\r.", "http://localhost:5173"]
  const url = `${dev.gateway}/actors/Payment/${encodeURIComponent(text)}/quote`
  const { status, headers } = await fetch(url, {
    method: "POST",
    headers: { origin },
    body: JSON.stringify([text]),
  })
  expect([status, headers.get("access-control-allow-origin")]).toEqual([500, origin])
  for (const verb of ["printed", "threw"])
    await expect.poll(() => dev.output.stderr, LONG_POLL).toContain(String.raw`${verb} a\u001b]0;b\u0007`)
  expect(dev.output.stderr).not.toMatch(/[^\P{Cc}\n]|\p{Bidi_Control}/u)
})

it("reloads a changed env file once the debugger continues, and keeps the debugger's port", async () => {
  using first = await attach()
  await first.breakAt("// in Payment")
  const result = dev.actorOf("Payment").add()
  await first.paused()
  project.write("local.env", "STEP=10")
  await dev.waitForOutput("If the debugger has paused them")
  await first.post("Debugger.resume")
  expect(await result).toBe(4)
  await dev.waitForOutput("Reloaded")
  using second = await attach()
  await second.breakAt("// in Payment")
  const next = dev.actorOf("Payment").add()
  await second.paused()
  await second.post("Debugger.resume")
  expect(await next).toBe(14)
})

async function termsOf(group: string) {
  const { replicas } = await dev.overview(group)
  return replicas.flatMap(({ partitions }) =>
    partitions.map(({ term }) => [term?.term, term?.primary, term?.inSync]),
  )
}

/** Attaches to the debugger port as an editor does. */
async function attach() {
  const [target] = JSON.parse(await (await fetch(`http://127.0.0.1:${port}/json/list`)).text())
  const socket = new WebSocket(target.webSocketDebuggerUrl)
  const messages: Array<ReturnType<typeof JSON.parse>> = []
  socket.addEventListener("message", ({ data }) => messages.push(JSON.parse(data)))
  await once(socket, "open")
  const take = async (isWanted: (message: (typeof messages)[number]) => boolean) => {
    await expect.poll(() => messages.some(isWanted), LONG_POLL).toBe(true)
    return messages.splice(messages.findIndex(isWanted), 1)[0]
  }
  let lastId = 0
  const post = async (method: string, params: object = {}) => {
    const id = ++lastId
    socket.send(JSON.stringify({ id, method, params }))
    return (await take((message) => message.id === id)).result
  }
  await post("Debugger.enable")
  const { scriptId, endLine, sourceMapURL } = (
    await take(({ params }) => params?.url?.includes("/.lockstep/"))
  ).params
  const map = new SourceMap(JSON.parse(await (await fetch(sourceMapURL)).text()))
  return {
    post,
    /** Sets a breakpoint on the line of actors.ts that contains `text`, through the source map. */
    async breakAt(text: string): Promise<object> {
      const line = SOURCE.split("\n").findIndex((one) => one.includes(text))
      const lineNumber = Array.from({ length: endLine }).findIndex(
        (_, i) => Reflect.get(map.findEntry(i, 4), "originalLine") === line,
      )
      const { breakpointId } = await post("Debugger.setBreakpoint", { location: { scriptId, lineNumber } })
      return { breakpointId }
    },
    /** Waits for a pause, and returns the function's name. */
    paused: async (): Promise<string> =>
      (await take(({ method }) => method === "Debugger.paused")).params.callFrames[0].functionName,
    [Symbol.dispose]: () => socket.close(),
  }
}
