// Hosts replicas in this process, with the Lockstep and the classes of the project in the working directory. The
// argument is JSON: see `Project.startReplicas`. Answers each message from the parent with a report.
import { createRequire } from "node:module"

const { hosts, clockAheadMs = 0 } = JSON.parse(process.argv[2])
const { now } = Date
if (clockAheadMs !== 0) Date.now = () => now() + clockAheadMs

const require = createRequire(`${process.cwd()}/`)
const [{ host }, classes] = [require("lockstep"), require("./actors.js")]

const replicas = hosts.map(({ actors, ...options }) => {
  const replica = { group: options.groups?.[0] ?? options.group, name: options.replica, events: [] }
  void host({
    ...options,
    actors: actors.reduce((parent, name) => parent[name], classes),
    onEvent: (event) => replica.events.push(event),
  }).then((running) => (replica.running = running))
  return replica
})

process.on("message", () =>
  process.send(
    replicas.map(({ running, ...replica }) => ({
      ...replica,
      isReady: running?.caughtUp === true,
      partitions: (running?.status ?? []).map(({ stable, waits, term }) => ({ stable, waits, term })),
    })),
  ),
)
process.once("SIGTERM", () => {
  void Promise.all(replicas.map(({ running }) => running?.drain())).then(() => process.exit())
})
