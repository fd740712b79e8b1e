import { pathToFileURL } from "node:url"
import type { GroupOverview } from "@lockstep/operator/readers"
import { connect } from "lockstep"
import { vi } from "vitest"
import type { Project } from "./program.ts"

export const LONG_POLL = { timeout: 60_000, interval: 50 }
export const VOTING = 'stateMachine({ faults: 1, faultModel: "byzantine" })'

/** Returns a user's source files: a counter whose step is defined in a second file. */
export function counterFiles(mode = VOTING) {
  const [field, add] = mode.startsWith("multiMaster")
    ? ["new PNCounter()", "this.count.add(STEP); return this.count.value"]
    : ["0", "return (this.count += STEP)"]
  return {
    "step.ts": "export const STEP: number = 1",
    "actors.ts": `
import { Command, crdt, lastWriteWins, leaderless, multiMaster, PNCounter, primaryBackup, Replicated, stateMachine } from "lockstep"
import { STEP } from "./step.js"
@Replicated({ name: "Counter", version: 1, mode: ${mode} })
export class Counter {
  count = ${field}
  @Command() add(): number { ${add} }
  @Command() fail(): void { throw new Error("by mistake") }
}
export const actors = [Counter]`,
  }
}

type CounterClass = new () => { add(): number; fail(): void; print(): void }

/** Starts `lockstep dev`, which finds actors.ts, waits until it is ready and connects a client. */
export async function startDev(project: Project, ...flags: ReadonlyArray<string>) {
  await using stack = new AsyncDisposableStack()
  const dev = project.start("dev", ...flags)
  stack.defer(async () => void (dev.child.kill(), await dev.ended))
  let read = 0
  /** Waits for `text` on stderr, after the previous match. */
  const waitForOutput = (text: string) =>
    vi.waitFor(() => {
      const at = dev.output.stderr.indexOf(text, read)
      if (at < 0) throw new Error(`stderr does not contain "${text}": ${dev.output.stderr}`)
      read = at + text.length
    }, LONG_POLL)
  await waitForOutput("Ready in")
  const [servers = "", page = "", gateway = ""] = dev.output.stdout.match(/\w+:\/\/\S+/g) ?? []
  const module = pathToFileURL(project.path(".lockstep/actors/actors.mjs")).href
  const classes = await import(module)
  const actorOf = (name: string) => client.actor(classes[name] as CounterClass, "a") // the test names one of its classes
  const client = stack.use(await connect({ servers, limits: { deadlineMs: LONG_POLL.timeout } }))
  const overview = async (group?: string) =>
    (await (
      await fetch(`${page}status.json${group === undefined ? "" : `?group=${group}`}`)
    ).json()) as GroupOverview // served by the code under test
  const kept = stack.move()
  return {
    ...dev,
    servers,
    page,
    gateway,
    waitForOutput,
    overview,
    counter: actorOf("Counter"),
    actorOf,
    [Symbol.asyncDispose]: () => kept.disposeAsync(),
  }
}
