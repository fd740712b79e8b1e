import { setTimeout as sleep } from "node:timers/promises"
import { pathToFileURL } from "node:url"
import { type ActorClass, connect } from "lockstep"
import { expect } from "vitest"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { survey } from "../../operator/src/readers/status/survey.ts"
import { Project } from "./program.ts"
import { Supervisor, writeManifest } from "./supervisor.ts"

interface Counter {
  add(amount: number): number
}

/** Returns the source of one build of `actors.js`. */
export function counter({
  before = "",
  fields = "value = 0",
  add = "return (this.value += amount)",
  version = "version: 1",
  mode = 'stateMachine({ faults: 1, faultModel: "byzantine" })',
} = {}): string {
  return `import { Command, lastWriteWins, leaderless, multiMaster, primaryBackup, Replicated, stateMachine } from "lockstep"
${before}
class Counter {
  ${fields}
  add(amount) { ${add} }
}
Command()(Counter.prototype, "add", Object.getOwnPropertyDescriptor(Counter.prototype, "add"))
Replicated({ name: "Counter", ${version}, mode: ${mode} })(Counter)
export const actors = [Counter]
`
}

/** A project whose rendered units run on this machine. */
export class Deployed implements AsyncDisposable {
  readonly project: Project
  readonly supervisor: Supervisor
  /** The replicas that upgrades have restarted, in order. */
  readonly restarts: Array<string> = []
  /** Runs before a requested restart. */
  beforeRestart = async (_replica: string): Promise<void> => {}

  constructor(actors = counter()) {
    this.project = new Project({ "actors.js": actors, "old/actors.js": actors })
    this.supervisor = new Supervisor(this.project.path("deploy"))
  }

  /** Writes the manifest, its keys and its units. */
  async render(changes: object = {}) {
    const manifest = await writeManifest(this.project, changes)
    await this.succeed("keys")
    await this.succeed("render", "systemd")
    return manifest
  }

  /** Runs `lockstep`, asserts exit code 0 and returns stdout. */
  async succeed(...args: ReadonlyArray<string>): Promise<string> {
    const { code, stdout, stderr } = await this.project.run(...args)
    expect(code, `lockstep ${args.join(" ")}\n${stdout}${stderr}`).toBe(0)
    return stdout
  }

  /** Starts `lockstep upgrade` to this build. Without `--watch`, only past calls are compared. */
  upgrade(actors: string, ...args: ReadonlyArray<string>) {
    this.project.write("actors.js", actors)
    const running = this.project.start(
      "upgrade",
      ...(args.includes("--watch") ? [] : ["--watch", "0"]),
      ...args,
    )
    running.child.stderr.on("data", (text: string) => void this.obey(text))
    return running
  }

  /** Restarts a replica if `output` requests it. */
  async obey(output: string): Promise<void> {
    const [, name, release] = /(?:Restart|activate) (r\d) .*?\b([\da-f]{16})\b/.exec(output) ?? []
    if (name === undefined || release === undefined) return
    this.restarts.push(name)
    await this.beforeRestart(name)
    await this.supervisor.activate(name, release)
  }

  survey() {
    return survey({ ...this.#operator, group: "bank" })
  }

  async caller(name = "shop") {
    const module: { actors: [ActorClass & (new () => Counter)] } = await import(
      pathToFileURL(this.project.path("old/actors.js")).href
    )
    const keyFile = this.project.path(`keys/caller-${name}.key`)
    const client = await connect({
      ...this.#operator,
      keyFile,
      group: "bank",
      limits: { deadlineMs: 60_000 },
    })
    const add = (key: string): Promise<number> => client.actor(module.actors[0], key).add(1)
    return { add, [Symbol.asyncDispose]: () => client.close() }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.supervisor[Symbol.asyncDispose]()
    this.project[Symbol.dispose]()
  }

  get #operator() {
    return operatorConnectionOptionsOf(readManifest(this.project.path("lockstep.yaml")))
  }
}

/** Four callers that cycle through 100 counters and check every result. */
export class Load implements AsyncDisposable {
  readonly failures: Array<unknown> = []
  calls = 0
  longestMs = 0
  readonly #loops: Promise<unknown>
  readonly #pauseMs: number
  #hasEnded = false

  /** Each call of a deployed group costs milliseconds of processor time, so the callers pause between calls. */
  constructor(add: (key: string) => Promise<number>, pauseMs = 80) {
    this.#pauseMs = pauseMs
    this.#loops = Promise.all([0, 1, 2, 3].map((caller) => this.#call((key) => add(`k${caller}-${key}`))))
  }

  /** Waits until every counter has been called about once more. */
  async round(): Promise<void> {
    await expect.poll(() => this.calls, { timeout: 60_000 }).toBeGreaterThan(this.calls + 110)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#hasEnded = true
    await this.#loops
  }

  async #call(add: (key: number) => Promise<number>): Promise<void> {
    for (let index = 0; !this.#hasEnded; index++, this.calls++) {
      const beganMs = performance.now()
      const answer = await add(index % 25).catch((error: unknown) => error)
      if (answer !== Math.floor(index / 25) + 1) this.failures.push(answer)
      this.longestMs = Math.max(this.longestMs, performance.now() - beganMs)
      await sleep(this.#pauseMs)
    }
  }
}
