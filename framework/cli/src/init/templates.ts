// The files that `lockstep init` writes. The TypeScript files work as ES modules and as CommonJS, and with
// either kind of decorators, because an existing project has made these choices.

const SERVER_PORT = 4222
const GATEWAY_PORT = 8080

export const DEV_SCRIPT = `lockstep dev --port ${SERVER_PORT} --gateway-port ${GATEWAY_PORT}`

export const GITIGNORE = "node_modules/\n.env\n"

export const ACTORS = `import { type ActorContext, ActorError, Command, Query, Replicated } from "lockstep"
import { z } from "zod"

/** Each key has its own counter. The fields are its state. Three replicas vote on each result. */
@Replicated({ name: "Counter" })
export class Counter {
  count = 0
  changedAtMs = 0

  @Command({ args: [z.number().int()] })
  add(amount: number, context: ActorContext): number {
    if (this.count + amount < 0) throw new ActorError("BelowZero", { count: this.count })
    this.changedAtMs = context.now // the same on all replicas
    return (this.count += amount)
  }

  @Query()
  read(): { count: number; changedAtMs: number } {
    return { count: this.count, changedAtMs: this.changedAtMs }
  }
}

/** The classes that replicas host. */
export const actors = [Counter]
`

/** Returns the caller. `specifier` is the import path of the actors module. */
export function callerOf(specifier: string): string {
  return `import { connect } from "lockstep"
import { Counter } from "${specifier}"

async function main(): Promise<void> {
  // The default is the server that lockstep dev starts.
  const client = await connect({ servers: process.env["LOCKSTEP_SERVERS"] ?? "nats://127.0.0.1:${SERVER_PORT}" })
  try {
    console.log(await client.actor(Counter, "visits").add(1))
  } finally {
    await client.close()
  }
}

void main()
`
}

/** Returns the test. Jest has `it` as a global. */
export function testOf(runner: "node:test" | "vitest" | "jest", specifier: string): string {
  return `import assert from "node:assert/strict"
${runner === "jest" ? "" : `import { it } from "${runner}"\n`}import { createInMemoryClient, createTestContext } from "lockstep/testing"
import { actors, Counter } from "${specifier}"

it("records the time of a change", () => {
  const [counter, context] = [new Counter(), createTestContext()]
  counter.add(2, context)
  assert.deepEqual(counter.read(), { count: 2, changedAtMs: context.now })
})

// The in-memory client checks schemas and determinism. For real replicas, use develop() from "lockstep/develop".
it("refuses fractions, and a count below zero", async () => {
  const visits = createInMemoryClient(actors).actor(Counter, "visits")
  assert.equal(await visits.add(2), 2)
  await assert.rejects(visits.add(0.5), { name: "InvalidArgument" })
  await assert.rejects(visits.add(-3), { code: "BelowZero" })
})
`
}

/** Returns a package.json without entries. tsx installs esbuild, which works without its install script. */
export function packageJsonOf(name: string): string {
  const sections = { scripts: {}, dependencies: {}, devDependencies: {} }
  return JSON.stringify({
    name,
    private: true,
    type: "module",
    ...sections,
    allowScripts: { esbuild: false },
  })
}

export function manifestOf({ group, actors }: { readonly group: string; readonly actors: string }): string {
  return `# yaml-language-server: $schema=node_modules/lockstep/dist/manifest.schema.json
# The production deployment. lockstep dev takes only \`group\` and \`actors\` from this file.
# Replace the hosts, then follow node_modules/lockstep/docs/operating/deploy.md.
group: ${group}
actors: ${actors}
log:
  servers:
    - { name: n0, host: a.example }
    - { name: n1, host: b.example }
    - { name: n2, host: c.example }
replicas:
  - { name: r0, host: a.example }
  - { name: r1, host: b.example }
  - { name: r2, host: c.example }
callers: [app]
tls: { ca: ca.pem }
`
}

export function tsconfigOf(actors: string): string {
  return `{
  "compilerOptions": {
    "module": "nodenext",
    "target": "es2025",
    "lib": ["esnext"],
    "types": ["node"],
    "strict": true,
    "skipLibCheck": true,
    "noEmit": true,
    "experimentalDecorators": true,
    "emitDecoratorMetadata": true
  },
  "include": ${actors.startsWith("src/") ? '["src"]' : '["src", "*.ts"]'}
}
`
}

/** Returns the first HTTP call. Windows shells disagree on quotes, so the arguments go into an array there. */
export function curlOf(platform: NodeJS.Platform): string {
  const [program, body] = platform === "win32" ? ["curl.exe", '"[5]"'] : ["curl", `'{"amount": 5}'`]
  return `${program} http://127.0.0.1:${GATEWAY_PORT}/actors/Counter/visits/add -H "Content-Type: application/json" -d ${body}`
}
