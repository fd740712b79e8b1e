import { writeFile } from "node:fs/promises"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { type Connection, openConnection, type SiteCluster, startSiteCluster } from "@lockstep/nats"
import { Random } from "@lockstep/testing"
import type { Client } from "lockstep"
import { ProcessGroup } from "../../groups/processes.ts"
import { keepEvidence } from "../evidence.ts"
import { counted, verdictOf } from "../primary-backup/table.ts"
import { canFillDisks, emptyDisk, fillDisk } from "../replica-store.ts"
import type { Check } from "../checks.ts"
import { Fatal, within } from "../waiting.ts"
import type { MergingMode } from "./actors.ts"
import { RECOVERY, Workload } from "./workload.ts"

const FAULTS = ["killed", "paused", "disk replaced", "disk full", "server killed", "sites cut"] as const
type Fault = (typeof FAULTS)[number]

export interface Options {
  readonly mode: MergingMode
  readonly seed: number
  /** How long random faults are injected. */
  readonly minutes: number
  /** Faults to inject before the random ones, each as briefly as possible. */
  readonly first?: ReadonlyArray<Fault>
  readonly signal?: AbortSignal
  readonly onProgress?: (line: string) => void
}

export interface Report {
  readonly mode: MergingMode
  readonly faults: Readonly<Record<string, number>>
  /** The number of writes, by outcome. */
  readonly writes: Readonly<Record<string, number>>
  readonly checks: ReadonlyArray<Check>
  readonly passed: boolean
  readonly evidence: string | undefined
}

interface World {
  readonly mode: MergingMode
  readonly sites: SiteCluster
  readonly group: ProcessGroup
  readonly workload: Workload
}

/** Injects one fault at a time into three sites, each with a nats-server, a replica process and a caller. */
export async function run(options: Options): Promise<Report> {
  const { mode } = options
  await using sites = await startSiteCluster()
  await using group = await ProcessGroup.start({
    module: new URL("actors.ts", import.meta.url),
    servers: sites.urls,
    disks: true,
    env: { CHAOS_MODE: mode },
    settings: { createCheckpointEveryBatches: 200 },
    each: (replica) => ({ settings: { servers: sites.urls[Number(replica.slice(1))] ?? "" } }),
  })
  await using stack = new AsyncDisposableStack()
  const clients: Array<Client> = []
  for (const servers of sites.urls)
    clients.push(stack.use(await group.connect({ servers, limits: { deadlineMs: 2000 } })))
  await using workload = new Workload(mode, clients)
  const faults: Array<Fault> = []
  const stuck = await failureOf(strikeAll({ mode, sites, group, workload }, options, faults))
  const diverged = await failureOf(workload.converged())
  const writes = [...workload.writes.values()].flat()
  const checks = [
    { rule: "callers are served, and replicas recover", judged: `${faults.length} faults`, broken: stuck },
    {
      rule: "reads show what the mode promises",
      judged: `${workload.reads} reads`,
      broken: workload.violations,
    },
    {
      rule: "all sites read every acknowledged write, once",
      judged: `${writes.length} writes`,
      broken: diverged,
    },
  ]
  const passed = checks.every(({ broken }) => broken.length === 0)
  const evidence = passed ? undefined : await keepEvidence([], group.replicas)
  if (evidence !== undefined) await writeFile(join(evidence, "writes.json"), JSON.stringify(writes))
  return {
    mode,
    faults: tally(faults),
    writes: tally(writes.map(({ outcome }) => outcome)),
    checks,
    passed,
    evidence,
  }
}

/** Formats the report as text. */
export function table({ mode, faults, writes, checks }: Report): string {
  const skipped = canFillDisks ? [] : ["  skipped: full disks need prlimit"]
  const counts = [`  faults: ${counted(faults)}`, ...skipped, `  writes: ${counted(writes)}`]
  return ["", `${mode} at three sites`, "", ...counts, "", ...checks.flatMap(verdictOf), ""].join("\n")
}

async function strikeAll(world: World, options: Options, done: Array<Fault>): Promise<void> {
  const random = new Random(String(options.seed))
  await world.workload.served()
  for (const [fault, ms] of schedule(random, options)) {
    if (fault === "disk full" && !canFillDisks) continue
    const site = random.integer(0, 2)
    options.onProgress?.(`site ${site}: ${fault} for ${ms} ms`)
    done.push(fault)
    await strike(world, fault, site, ms)
    await within(`all replicas are ready after ${fault}`, () => areReady(world.group), RECOVERY)
    await world.workload.served()
  }
}

/** Every kind of fault occurs once before any repeats. */
function* schedule(random: Random, { first = [], minutes, signal }: Options): Generator<[Fault, number]> {
  for (const fault of first) yield [fault, 0]
  for (const untilMs = performance.now() + minutes * 60_000; ;)
    for (const fault of random.shuffle([...FAULTS])) {
      if (performance.now() >= untilMs || signal?.aborted === true) return
      yield [fault, random.integer(500, 4000)]
    }
}

/** A fault that the mode masks lasts until every caller has been served during it. */
async function strike(
  { mode, sites, group, workload }: World,
  fault: Fault,
  site: number,
  ms: number,
): Promise<void> {
  const replica = group.replica(`r${site}`)
  // A multi-master session waits for its writes that only an unreachable replica has, so callers may wait
  // then.
  const last = (maskedBy: "leaderless" | "both") =>
    Promise.all([sleep(ms), [mode, "both"].includes(maskedBy) ? workload.served() : undefined])
  switch (fault) {
    case "killed":
      await replica.kill()
      await last("leaderless")
      return replica.spawn()
    case "paused":
      replica.pause()
      await last("leaderless")
      return replica.resume()
    case "disk replaced":
      // Multi-master loses what only one disk holds, so that replica hands its writes over first.
      if (mode === "multi-master") await replica.stop()
      await group.ruin(replica.replica)
      await last("both")
      return replica.spawn()
    case "disk full":
      fillDisk(replica.pid)
      await last("both")
      return emptyDisk(replica.pid)
    case "server killed":
      await sites.servers[site]?.kill("SIGKILL")
      await sleep(ms)
      await sites.servers[site]?.restart()
      return joined(sites)
    case "sites cut":
      if (mode === "multi-master") await workload.servedLocally()
      sites.cut()
      await Promise.all([sleep(ms), mode === "multi-master" ? workload.servedWhileCut() : undefined])
      sites.join()
      return joined(sites)
  }
}

/** Resolves once every site reaches every other, so that the next fault comes alone. */
async function joined({ urls }: SiteCluster): Promise<void> {
  await using stack = new AsyncDisposableStack()
  const connections: Array<Connection> = []
  const heard = new Set<string>()
  for (const servers of urls) {
    const connection = stack.use(await openConnection({ servers, name: "chaos" }, undefined, "messages"))
    connection.subscribe("probe.*", (subject) => void heard.add(`${servers} ${subject}`))
    connections.push(connection)
  }
  const probe = async (): Promise<true | undefined> => {
    for (const [site, connection] of connections.entries())
      connection.publish(`probe.${site}`, new Uint8Array())
    return heard.size === urls.length ** 2 || undefined
  }
  await within("the sites are joined", probe, RECOVERY)
}

async function areReady({ replicas }: ProcessGroup): Promise<true> {
  for (const replica of replicas) {
    const last = replica.log.at(-1)
    // A new disk needs JetStream, which may still be electing: a supervisor would start it again.
    if (!replica.running && last?.error?.startsWith("LogUnavailable") === true) await replica.spawn()
    if (!replica.running) throw new Fatal(`${replica.replica} ended: ${JSON.stringify(last)}`)
    const answer = await fetch(`${replica.health}/ready`)
    const report = await answer.text()
    if (!answer.ok) throw new Error(report)
  }
  return true
}

function failureOf(work: Promise<void>): Promise<ReadonlyArray<string>> {
  return work.then(
    () => [],
    (cause: unknown) => [String(cause)],
  )
}

function tally(names: ReadonlyArray<string>): Record<string, number> {
  return Object.fromEntries([...Map.groupBy(names, String)].map(([name, all]) => [name, all.length]))
}
