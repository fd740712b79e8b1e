import { storeSize } from "./disk.ts"
import { callAll } from "./callers.ts"
import { BenchGroup, type Start } from "./group.ts"
import { median } from "./statistics.ts"
import { biography, Voted } from "./profile.ts"
import type { Scale } from "./scale.ts"
import { bytes, count, milliseconds, type Row, type Table } from "./table.ts"

const OPEN = 256
const BUSY_KEYS = 1000
const CHECKPOINT_EVERY_BATCHES = 100
/** The replica that recovers. The other two keep serving. */
const LOST = "r2"

const COLUMNS: Table["columns"] = [
  { title: "since start", figure: "totalMs", format: milliseconds },
  { title: "of which recovery", figure: "recoveryMs", format: milliseconds },
  { title: "rows/s", figure: "rowsPerSecond", format: count },
  { title: "bytes/s", figure: "bytesPerSecond", format: bytes },
]

/**
 * Measures the time for a replica to catch up from its own checkpoint, and from a peer's. A replica that is far behind
 * prefers a checkpoint to the log, so `log-length.ts` measures replays.
 */
export async function measureRecovery(scale: Scale): Promise<Table> {
  const commands = scale === "quick" ? 50_000 : 1_000_000
  const actors = scale === "quick" ? 5000 : 100_000
  const rounds = scale === "quick" ? 1 : 3
  await using group = await BenchGroup.start({
    module: "profile.ts",
    checkpointEveryBatches: CHECKPOINT_EVERY_BATCHES,
  })
  const empty = await repeat(rounds, () => group.restart(LOST, { store: "emptied" }))
  const client = await group.connect()
  const busy = Array.from({ length: BUSY_KEYS }, (_, i) => client.actor(Voted, `busy-${i}`))
  const visit = async (i: number): Promise<unknown> => busy[i % BUSY_KEYS]?.visit()
  await callAll({ calls: commands, open: OPEN }, visit)
  await group.settled()
  await callAll({ calls: actors, open: OPEN }, (i) => client.actor(Voted, `idle-${i}`).write(biography(i)))
  await group.checkpointed(() => visit(0))
  const restored = await repeat(rounds, () => group.restart(LOST, { store: "kept" }))
  const truncating = { truncateMarginEntries: 1 }
  await group.startReplicas(truncating)
  await group.checkpointed(() => visit(0))
  await group.checkpointed(() => visit(0))
  const fetched = await repeat(rounds, () => group.restart(LOST, { store: "emptied", settings: truncating }))
  const { rows, rowBytes } = storeSize(group.dataDir(LOST))
  return {
    title: "Recovery of one replica",
    settings: {
      log: `${count(commands)} commands, ${OPEN} open at a time, over ${count(BUSY_KEYS)} actors`,
      checkpoint: `of ${count(rows)} rows, ${bytes(rowBytes)}; one every ${CHECKPOINT_EVERY_BATCHES} batches`,
      rounds,
    },
    columns: COLUMNS,
    rows: [
      row("first entry", "an empty log", empty, () => ({})),
      row("own checkpoint", "restores its own checkpoint", restored, (start) => ({
        recoveryMs: start.caughtUpMs - median(empty.map(({ caughtUpMs }) => caughtUpMs)),
        rows,
        bytes: rowBytes,
      })),
      row("peer's checkpoint", "fetches a peer's checkpoint", fetched, (start) => ({
        recoveryMs: start.caughtUpMs - start.attachedMs,
        rows,
        bytes: rowBytes,
      })),
    ],
    notes: [
      "Medians of the time to catch up with the log. Recovery is measured from attaching to the log; with the replica's own checkpoint",
      "it is the startup time minus that with an empty log. Fetching starts with a wait of up to 0.5 s.",
    ],
  }
}

/** The duration of a recovery, and the work done in it. */
interface Recovery {
  readonly recoveryMs?: number
  readonly rows?: number
  readonly bytes?: number
}

function row(
  beganAt: Start["beganAt"],
  name: string,
  starts: ReadonlyArray<Start>,
  recoveryOf: (start: Start) => Recovery,
): Row {
  const other = starts.find((start) => start.beganAt !== beganAt)
  if (other !== undefined)
    throw new Error(
      `Expected the replica to start from "${beganAt}", but it started from "${other.beganAt}".`,
    )
  const recoveries = starts.map(recoveryOf)
  const middle = (value: (recovery: Recovery) => number | undefined): number | undefined => {
    const values = recoveries.flatMap((recovery) => value(recovery) ?? [])
    return values.length === 0 ? undefined : median(values)
  }
  const perSecond = (what: "rows" | "bytes"): number | undefined =>
    middle(({ [what]: done, recoveryMs = 0 }) =>
      done === undefined || recoveryMs <= 0 ? undefined : (done * 1000) / recoveryMs,
    )
  return {
    name,
    figures: {
      totalMs: median(starts.map(({ caughtUpMs }) => caughtUpMs)),
      recoveryMs: middle(({ recoveryMs }) => recoveryMs),
      rowsPerSecond: perSecond("rows"),
      bytesPerSecond: perSecond("bytes"),
    },
  }
}

async function repeat<Result>(times: number, work: () => Promise<Result>): Promise<Array<Result>> {
  const results: Array<Result> = []
  for (let i = 0; i < times; i++) results.push(await work())
  return results
}
