import { type ChildProcess, fork } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { connect } from "lockstep"
import { createGroup } from "lockstep/admin"
import { startServer } from "lockstep/develop"
import { callAll, latencies } from "./callers.ts"
import { processMemory, storeSize } from "./disk.ts"
import type { MemoryUse } from "./idle-host.ts"
import { median } from "./statistics.ts"
import { biography } from "./profile.ts"
import type { Scale } from "./scale.ts"
import { Solo } from "./solo.ts"
import { bytes, count, milliseconds, type Row, type Table } from "./table.ts"

const OPEN = 4096
const WARM_UP_CALLS = 100_000
const CHECKPOINT_EVERY_BATCHES = 20
const ACTOR_BYTES_MAX = 16 * 1024 * 1024
const DEADLINE_MS = 3_600_000
const PROGRAM = new URL("idle-host.ts", import.meta.url).pathname

/**
 * Measures the memory of a partition with a million mostly idle actors, with and without eviction to disk.
 */
export async function measureIdleActors(scale: Scale): Promise<Table> {
  const actors = scale === "quick" ? 50_000 : 1_000_000
  const calls = scale === "quick" ? 100 : 1000
  const folder = mkdtempSync(join(tmpdir(), "lockstep-bench-"))
  try {
    const rows: Array<Row> = []
    for (const size of [actors / 10, actors]) {
      rows.push(await row(`${count(size)}, all in memory`, { actors: size, calls }))
      const dataDir = join(folder, String(size))
      rows.push(await row(`${count(size)}, a folder`, { actors: size, calls, dataDir }))
    }
    const [more, moreOnDisk] = [further(rows[0], rows[2]), further(rows[1], rows[3])]
    return {
      title: "Idle actors",
      settings: {
        actors:
          "about 300 bytes each, in one partition of a single-replica group (f = 0), in its own process",
        folder: `with ${bytes(ACTOR_BYTES_MAX)} of actors in memory (actorBytesMax); a checkpoint every ${CHECKPOINT_EVERY_BATCHES} batches, ${count(OPEN)} calls open`,
        calls: `${calls} first calls to evicted actors, alternating with as many to resident actors`,
      },
      columns: [
        { title: "in memory", figure: "resident", format: count },
        { title: "RSS, one actor", figure: "warmRssBytes", format: bytes },
        { title: "RSS", figure: "rssBytes", format: bytes },
        { title: "per actor", figure: "perActorBytes", format: bytes },
        { title: "peak RSS", figure: "peakRssBytes", format: bytes },
        { title: "store", figure: "storeBytes", format: bytes },
        { title: "p50 resident", figure: "residentP50Ms", format: milliseconds },
        { title: "p50 passive", figure: "passiveP50Ms", format: milliseconds },
      ],
      rows,
      notes: [
        `Each additional actor takes ${bytes(more)} of memory if resident, and ${bytes(moreOnDisk)} if evicted.`,
        `RSS is after garbage collection. Per actor: the growth over the RSS with one actor that got ${count(WARM_UP_CALLS)} commands. With a folder,`,
        "64 bytes per actor stay in memory for the state digest, plus the changes since the last checkpoint.",
      ],
    }
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
}

/** Returns the memory per additional actor, from the difference between two sizes. */
function further(few: Row | undefined, many: Row | undefined): number {
  const difference = (figure: string): number =>
    (many?.figures[figure] ?? Number.NaN) - (few?.figures[figure] ?? Number.NaN)
  return difference("rssBytes") / difference("actors")
}

async function row(
  name: string,
  options: { readonly actors: number; readonly calls: number; readonly dataDir?: string },
): Promise<Row> {
  const { actors, calls, dataDir } = options
  await using server = await startServer()
  await createGroup({
    servers: server.url,
    replicas: ["r0"],
    checkpointEveryBatches: CHECKPOINT_EVERY_BATCHES,
    log: { copies: 1, maxBytes: 8 * 1024 ** 3, maxEntryBytes: 1024 ** 2 },
    accept: ["single-copy-log", "sync-interval"],
  })
  await using replica = await IdleHost.start(server.url, dataDir)
  await using client = await connect({ servers: server.url, limits: { deadlineMs: DEADLINE_MS } })
  const visit = (i: number): Promise<unknown> => client.actor(Solo, `key-${i}`).visit()
  // Warms up: a process allocates memory for its first commands, regardless of the actor count.
  await callAll({ calls: WARM_UP_CALLS, open: OPEN }, () => visit(0))
  const warm = await replica.held({ collected: true })
  await callAll({ calls: actors, open: OPEN }, (i) => client.actor(Solo, `key-${i}`).write(biography(i)))
  if (dataDir !== undefined) await checkpointed(replica, () => visit(actors - 1))
  const full = await replica.held({ collected: true })
  // The last actors were used most recently and are resident. The first ones are evicted, if eviction is on.
  const took = await latencies(2 * calls, (i) => visit(i % 2 === 0 ? i / 2 : actors - (i + 1) / 2))
  const ofEach = (which: 0 | 1): number => median(took.filter((_, i) => i % 2 === which))
  const memory = processMemory(replica.pid)
  return {
    name,
    figures: {
      actors: full.actors,
      resident: full.resident,
      warmRssBytes: warm.rssBytes,
      rssBytes: full.rssBytes,
      heapBytes: full.heapBytes,
      externalBytes: full.externalBytes,
      perActorBytes: (full.rssBytes - warm.rssBytes) / actors,
      ...(memory !== undefined && { peakRssBytes: memory.peakBytes }),
      residentP50Ms: ofEach(1),
      ...(dataDir !== undefined && { storeBytes: storeSize(dataDir).fileBytes }),
      ...(full.resident < actors && { passiveP50Ms: ofEach(0) }),
    },
  }
}

/** Makes sequential calls until the whole log is in a checkpoint on disk. */
async function checkpointed(replica: IdleHost, call: () => Promise<unknown>): Promise<void> {
  const { applied } = await replica.held({ collected: false })
  while ((await replica.held({ collected: false })).durable < applied) {
    await call()
    await sleep(1)
  }
}

/** A child process that runs idle-host.ts. */
class IdleHost implements AsyncDisposable {
  readonly #child: ChildProcess

  private constructor(child: ChildProcess) {
    this.#child = child
  }

  static async start(servers: string, dataDir: string | undefined): Promise<IdleHost> {
    const settings = dataDir === undefined ? [] : [dataDir, String(ACTOR_BYTES_MAX)]
    const child = fork(PROGRAM, [servers, ...settings], { execArgv: [...process.execArgv, "--expose-gc"] })
    const killChild = (): void => void child.kill("SIGKILL")
    process.once("exit", killChild)
    child.once("exit", () => process.off("exit", killChild))
    const running = new IdleHost(child)
    await running.#answer()
    return running
  }

  get pid(): number {
    return this.#child.pid ?? 0
  }

  async held(options: { readonly collected: boolean }): Promise<MemoryUse> {
    this.#child.send(options)
    return (await this.#answer()) as MemoryUse // sent by idle-host.ts
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#child.exitCode !== null || this.#child.signalCode !== null) return
    const exited = once(this.#child, "exit")
    this.#child.kill("SIGKILL")
    await exited
  }

  /** Returns the child's next message. Rejects if the child exits first. */
  async #answer(): Promise<unknown> {
    const ended = new AbortController()
    const exited = once(this.#child, "exit", { signal: ended.signal }).then(() => {
      throw new Error("The replica process exited.")
    })
    try {
      const [answer] = await Promise.race([once(this.#child, "message"), exited])
      return answer
    } finally {
      ended.abort()
      exited.catch(() => undefined)
    }
  }
}
