import { randomUUID } from "node:crypto"
import { globSync, readFileSync } from "node:fs"
import { pathToFileURL } from "node:url"
import { type ActorClass, connect } from "lockstep"
import { Project } from "../../framework/cli/test/program.ts"
import { ACTORS, Supervisor, writeManifest } from "../../framework/cli/test/supervisor.ts"
import type { Contender } from "./contender.ts"
import type { Counter } from "./counter.ts"
import type { Login } from "./log-servers.ts"

/** The group that `lockstep keys`, `render` and `apply` make: signed, with TLS and three copies of the log. */
export interface DeployedGroup extends Contender {
  readonly urls: ReadonlyArray<string>
  /** An extra user of the same servers, with every permission. */
  readonly login: Login
  readonly stream: string
  readonly serverPids: ReadonlyArray<number>
  readonly replicaPids: ReadonlyArray<number>
}

/** Deploys a counter on this machine, and runs the rendered units. The caller uses the last server. */
export async function startDeployedGroup(): Promise<DeployedGroup> {
  await using stack = new AsyncDisposableStack()
  const project = stack.use(new Project({ "actors.js": ACTORS }))
  const defaults = await writeManifest(project)
  const { group, log, replicas } = await writeManifest(project, {
    ...defaults,
    log: { ...defaults.log, maxBytes: "4GiB" },
  })
  await lockstep(project, "keys")
  await lockstep(project, "render", "systemd")
  const tls = { caFile: project.path("ca.pem") }
  const login = { ...addUser(project), tls }
  const supervisor = stack.use(new Supervisor(project.path("deploy")))
  supervisor.start()
  await lockstep(project, "apply")
  const urls = log.servers.map(({ host, port }) => `nats://${host}:${port}`)
  const { Counter }: { Counter: ActorClass<Pick<Counter, "add">> } = await import(
    pathToFileURL(project.path("actors.js")).href
  )
  const keyFile = project.path("keys/caller-shop.key")
  const client = stack.use(await connect({ servers: urls.at(-1) ?? "", group, keyFile, tls }))
  const pidsOf = (role: string, all: ReadonlyArray<{ readonly name: string }>) =>
    all.flatMap(({ name }) => supervisor.process(`${role}-${name}`).pid ?? [])
  const resources = stack.move()
  return {
    name: "lockstep: deployed",
    urls,
    login,
    stream: `LOG_${group}_0`,
    serverPids: pidsOf("server", log.servers),
    replicaPids: pidsOf("replica", replicas),
    counter(key) {
      const counter = client.actor(Counter, key)
      return () => counter.add(1)
    },
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  }
}

async function lockstep(project: Project, ...args: ReadonlyArray<string>): Promise<void> {
  const { code, stderr } = await project.run(...args)
  if (code !== 0) throw new Error(`lockstep ${args.join(" ")} failed: ${stderr}`)
}

/** Adds the baseline's user to the rendered servers. This is the only change to the rendered files. */
function addUser(project: Project): Login {
  const user = { user: "baseline", pass: randomUUID() }
  for (const file of globSync("deploy/*/server-*.conf", { cwd: project.folder })) {
    const config = JSON.parse(readFileSync(project.path(file), "utf8"))
    config.accounts.LOCKSTEP.users.push(user)
    project.write(file, JSON.stringify(config, undefined, 2))
  }
  return user
}
