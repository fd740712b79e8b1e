import { execFile } from "node:child_process"
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { promisify } from "node:util"
import { afterAll, expect, it } from "vitest"
import { root } from "./source.ts"

const run = promisify(execFile)
const folder = mkdtempSync(join(root, ".cache/standard-decorators-"))
afterAll(() => rmSync(folder, { recursive: true, force: true }))

const PROGRAM = `
import * as L from "lockstep"
import { develop } from "lockstep/develop"
import { z } from "zod"

const mode = L.stateMachine({ faults: 1, faultModel: "byzantine" })

function doubled<This>(method: (this: This, by: number) => number, _: ClassMethodDecoratorContext) {
  return function (this: This, by: number): number { return method.call(this, 2 * by) }
}

class Base {
  count = 0
  @L.Query() get(): number { return this.count }
}

@L.Replicated({ name: "Voted", version: 1, mode, messaging: true })
class Voted extends Base {
  @L.Command({ args: [z.number().positive()], returns: z.string() })
  add(by: number, context: L.ActorContext): string { return context.key + (this.count += by) }
  @doubled @L.Command() addTwice(by: number): number { return (this.count += by) }
  @L.Workflow({ args: [z.number()] }) *read(ms: number, context: L.WorkflowContext) {
    return yield* context.all([context.actor(Plain, "k").get(), context.race([context.sleep(ms)])])
  }
}

@L.Replicated({ name: "Plain", version: 1, mode, messaging: true })
class Plain extends Base {}

@L.Replicated({ name: "Primary", version: 1 })
class Primary extends Base {
  static readonly mode = L.primaryBackup({ replication: "synchronous" })
  @L.Command() async add(by: number): Promise<number> { return (this.count += by) }
}

@L.Replicated({ name: "Sites", version: 1, mode: L.multiMaster({ conflicts: L.crdt() }) })
class Sites {
  likes = new L.PNCounter()
  @L.Command() like(): number { this.likes.add(1); return this.likes.value }
}

@L.Replicated({ name: "Quorums", version: 1, mode: L.leaderless({ n: 3, r: 2, w: 2, conflicts: L.lastWriteWins() }) })
class Quorums extends Base {
  @L.Command() set(count: number): void { this.count = count }
}

@L.Replicated({ name: "Hides", version: 1, mode })
class Hides extends Base {
  override get(): number { return 1 }
}

export class Mistyped {
  // @ts-expect-error the schema does not match the parameter
  @L.Command({ args: [z.string()] }) add(by: number): number { return by }
  // @ts-expect-error the same for a workflow
  @L.Workflow({ args: [z.string()] }) *wait(ms: number, context: L.WorkflowContext) { yield* context.sleep(ms) }
}

const messageOf = async (action: () => unknown): Promise<string> => {
  try { await action(); return "no error" } catch (error) { return (error as Error).message }
}

await using group = await develop([Voted, Plain, Primary, Sites, Quorums])
await using client = await L.connect({ servers: group.servers })
const [voted, quorums] = [client.actor(Voted, "k"), client.actor(Quorums, "k")]
await quorums.set(4)
const run: L.RunHandle<[number, void]> = await voted.read(0)
console.log(JSON.stringify({
  results: [await voted.add(1), await voted.addTwice(1), await voted.get(), await client.actor(Primary, "k").add(2), await client.actor(Sites, "k").like(), await quorums.get()],
  run: await run.result(),
  invalid: await messageOf(() => voted.add(-1)),
  hides: await messageOf(() => client.actor(Hides, "k")),
  // @ts-expect-error a static method
  static: await messageOf(() => class { @L.Command() static add(): void {} }),
  // @ts-expect-error a field
  field: await messageOf(() => class { @L.Command() add = (): void => {} }),
}))
`

it("standard decorators are type-checked, and run in every mode", async () => {
  const compilerOptions = {
    module: "nodenext",
    target: "es2023",
    lib: ["esnext"],
    strict: true,
    skipLibCheck: true,
    types: ["node"],
  }
  writeFileSync(join(folder, "package.json"), '{ "type": "module" }')
  writeFileSync(join(folder, "tsconfig.json"), JSON.stringify({ compilerOptions }))
  writeFileSync(join(folder, "main.ts"), PROGRAM)
  const compiler = join(root, "node_modules/typescript/bin/tsc")
  const compiled = await run(process.execPath, [compiler, "-p", folder]).catch(
    (error: { stdout: string }) => error,
  )
  expect(compiled.stdout).toBe("")
  const { stdout } = await run(process.execPath, [join(folder, "main.js")])
  expect(JSON.parse(stdout)).toEqual({
    results: ["k1", 3, 3, 2, 1, 4],
    run: [0, null],
    invalid: expect.stringMatching(/argument 1: Too small/),
    hides: expect.stringMatching(/overrides a command or query but has no decorator/),
    static: expect.stringMatching(/^add cannot be a command\. .* not static/),
    field: expect.stringMatching(/^add cannot be a command\. .* only on methods/),
  })
})
