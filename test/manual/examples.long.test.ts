// Compiles every example of the manual and of the docstrings against the installed package, and runs the
// pages that are programs. To check one page:
//   npx vitest run test/manual/examples.long.test.ts -t docs/guides/effect.md
import { spawnSync } from "node:child_process"
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { parseSync } from "rolldown/utils"
import { beforeAll, describe, expect, it } from "vitest"
import { manifest, run, TSC, useInstallation, userEnvironment } from "../e2e/installation.ts"
import { sources } from "../source.ts"
import { type Example, examplesOfDocstrings, examplesOfPage } from "./examples.ts"
import { isManualPage } from "./markdown.ts"

const all = sources()
const examples = [
  ...all.filter(isManualPage).flatMap(examplesOfPage),
  ...all.filter(({ path }) => /^framework\/[^/]+\/src\//.test(path)).flatMap(examplesOfDocstrings),
]

/** Has a type error on purpose. If tsc does not report it, tsc has not checked the real examples either. */
const CANARY: Example = {
  origin: "canary.md",
  name: "canary",
  code: 'import { connect } from "lockstep"\nawait connect({ servers: 4222 })',
}

const folder = useInstallation(["@types/node", "zod", ...Object.keys(manifest.peerDependencies)])
/** Compiler errors, each starting with `<page>:<line>`. */
let errors: ReadonlyArray<string> = []

beforeAll(() => {
  // One syntax error would stop tsc from checking any types, so tsc gets only the examples that parse.
  const parsable = examples.filter((example) => syntaxErrorsOf(example).length === 0)
  errors = [...examples.flatMap(syntaxErrorsOf), ...compile([CANARY, ...parsable])]
  const origins = [CANARY, ...examples].map(({ origin }) => `${origin}:`)
  const unattributed = errors.filter((error) => !origins.some((origin) => error.startsWith(origin)))
  if (unattributed.length > 0 || !errors.some((error) => error.startsWith("canary.md:2 ")))
    throw new Error(`tsc did not check the examples:\n${errors.join("\n")}`)
}, 300_000)

describe.each([...Map.groupBy(examples, ({ origin }) => origin)])("%s", (origin, own) => {
  const ownErrors = (): ReadonlyArray<string> => errors.filter((error) => error.startsWith(`${origin}:`))

  it("has examples that compile", () => {
    expect(ownErrors()).toEqual([])
  })

  for (const { name, output } of own.filter((example) => example.output !== undefined))
    it("has a program that prints the page's text blocks", () => {
      expect(ownErrors()).toEqual([]) // a page that does not compile is not run
      const { stdout, stderr, status } = spawnSync(
        process.execPath,
        ["--enable-source-maps", `${name}.mjs`],
        { cwd: folder, env: userEnvironment(), encoding: "utf8", timeout: 120_000 },
      )
      expect({ stdout, stderr: stderr.replaceAll(join(folder, `${name}.mts`), origin), status }).toEqual({
        stdout: output,
        stderr: "",
        status: 0,
      })
    })
})

it("the migration of docs/guides/new-version.md opens a wallet that version 1 has stored", () => {
  const page = examples.find(({ origin }) => origin === "docs/guides/new-version.md")
  const program = `
import { setTimeout } from "node:timers/promises"
import { Command, connect, host, Replicated, stateMachine } from "lockstep"
import { startServer } from "lockstep/develop"
import { Wallet } from "./${page?.name}.mjs"

class Old { euros = 0; deposit(euros) { this.euros += euros } }
Command()(Old.prototype, "deposit", Object.getOwnPropertyDescriptor(Old.prototype, "deposit"))
Replicated({ name: "Wallet", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })(Old)

await using server = await startServer()
const [servers, replicas, hosts] = [server.url, ["r0", "r1", "r2"], {}]
async function deploy(build) {
  for (const replica of replicas) {
    await hosts[replica]?.drain()
    hosts[replica] = await host({ servers, actors: [build], replica, create: { replicas }, dataDir: replica })
    while (!hosts[replica].caughtUp) await setTimeout(10)
  }
}
await deploy(Old)
await using client = await connect({ servers })
await client.actor(Old, "ada").deposit(5)
await deploy(Wallet)
console.log(await client.actor(Wallet, "ada").depositCents(50n))
await Promise.all(Object.values(hosts).map((one) => one.drain()))`
  writeFileSync(join(folder, "migration.mjs"), program)
  expect(run(folder, process.execPath, "migration.mjs")).toBe("550n\n")
})

function syntaxErrorsOf({ origin, name, code }: Example): ReadonlyArray<string> {
  return parseSync(`${name}.mts`, code).errors.map(
    ({ message, labels }) => `${origin}:${code.slice(0, labels[0]?.start).split("\n").length} ${message}`,
  )
}

/** Compiles the modules in one run of tsc, with the README's compiler options, and returns the errors. */
function compile(modules: ReadonlyArray<Example>): ReadonlyArray<string> {
  for (const { name, code } of modules) writeFileSync(join(folder, `${name}.mts`), code)
  const compilerOptions = {
    experimentalDecorators: true,
    emitDecoratorMetadata: true,
    types: ["node"],
    sourceMap: true,
    skipLibCheck: true, // install.test.ts checks the package's declarations
  }
  writeFileSync(join(folder, "tsconfig.json"), JSON.stringify({ compilerOptions }))
  const { stdout, stderr } = spawnSync(process.execPath, [TSC, "--pretty", "false"], {
    cwd: folder,
    encoding: "utf8",
  })
  const origins = new Map(modules.map(({ name, origin }) => [name, origin]))
  return `${stdout}${stderr}`
    .split(/\n(?! )/)
    .filter((error) => error !== "")
    .map((error) =>
      error.replace(
        /^(\S+)\.mts\((\d+),\d+\):/,
        (_, name: string, line: string) => `${origins.get(name)}:${line}`,
      ),
    )
}
