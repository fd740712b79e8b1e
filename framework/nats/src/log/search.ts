import { type Entry, type GroupName, OPERATOR_SOURCE, type Partition } from "@lockstep/core"
import { signatureVerifierForLog } from "../auth/signed-log.ts"
import { type Connection, LogUnavailable } from "../connection/connection.ts"
import { LogConsumerPool } from "./consumer.ts"
import { parseDelivery } from "./delivery.ts"
import { readStreamState } from "./stream.ts"
import { attestationsSubject, entrySubject, streamName } from "./subjects.ts"
import { CONSUMER_SILENCE_MS_MAX, type LogInfo } from "./tail.ts"

/** The part of a log from the position `from` to its end. */
export interface LogWindow extends LogInfo {
  readonly from: number
}

/** What `searchLog` looks for. */
export interface LogSearch<Reader> {
  /** Returns a position before which the log has nothing of interest. Default: its start. */
  floorOf?(log: LogInfo): number
  /** Creates the reader of one window. */
  begin(window: LogWindow): Reader
  /** Returns the position from which a reader must have read for its result to hold, or undefined if it has none. */
  neededFrom(reader: Reader): number | undefined
}

const FIRST_WINDOW_ENTRIES = 8
const GROWTH = 4
/** A search fails after this long without progress. */
const TIMEOUT_MS = 10_000
const RETRY_MS = 100

/**
 * Reads ever larger windows at the end of a log, until a reader has found its result or the log is exhausted. Returns
 * the last reader. The server leaves out the callers' entries, so the cost depends neither on them nor on the log's
 * age. Rejects with LogUnavailable.
 */
export async function searchLog<Reader extends { read(entries: ReadonlyArray<Entry>): void }>(
  connection: Connection,
  { group, partition }: { readonly group: GroupName; readonly partition: Partition },
  search: LogSearch<Reader>,
): Promise<LogWindow & { readonly reader: Reader }> {
  const stream = streamName(group, partition)
  const subjects = [attestationsSubject(group, partition), entrySubject(group, partition, OPERATOR_SOURCE)]
  const consumers = new LogConsumerPool(connection, stream, [])
  const open: OpenConsumer = (from) => consumers.takeFiltered(from, subjects)
  const countFrom = async (from: number): Promise<number> =>
    (await retry(connection, () => open(from))).pending
  const state = await retry(connection, () => readStreamState(connection, stream))
  const log = { ...state, firstSeq: Math.max(1, state.firstSeq) } // a log that was always empty reports 0
  const [verifier, floor] = [signatureVerifierForLog(log), Math.max(log.firstSeq, search.floorOf?.(log) ?? 0)]
  let [from, needed]: [number, number | undefined] = [log.lastSeq + 1, undefined]
  for (let count = FIRST_WINDOW_ENTRIES; ; count *= GROWTH) {
    from = Math.max(floor, needed ?? (await findWindow(countFrom, { count, floor, before: from })))
    const reader = search.begin({ ...log, from })
    await readRange(connection, open, { from, end: log.lastSeq }, (entry) =>
      reader.read([
        { ...entry, payload: verifier?.verifyEntry(entry.source, entry.payload) ?? entry.payload },
      ]),
    )
    needed = search.neededFrom(reader)
    if ((needed ?? 0) >= from || from === floor) return { ...log, from, reader }
  }
}

type OpenConsumer = (from: number) => ReturnType<LogConsumerPool["takeFiltered"]>

/**
 * Returns a position before `before` from which the log has between `count` and twice as many of the searched entries.
 * Positions do not measure that, because callers may have filled the end of the log.
 */
async function findWindow(
  countFrom: (from: number) => Promise<number>,
  { count, floor, before }: { readonly count: number; readonly floor: number; readonly before: number },
): Promise<number> {
  let [tooFar, tooNear] = [floor - 1, before]
  for (let step = 2 * count; tooNear - tooFar > 1; step *= GROWTH) {
    const from = tooFar < floor ? Math.max(floor, tooNear - step) : Math.floor((tooFar + tooNear) / 2)
    const found = await countFrom(from)
    if (found < count) tooNear = from
    else if (found > 2 * count) tooFar = from
    else return from
  }
  return tooFar
}

async function readRange(
  connection: Connection,
  open: OpenConsumer,
  range: { readonly from: number; readonly end: number },
  read: (entry: Entry) => void,
): Promise<void> {
  let next = range.from
  const readUntilInterrupted = async (): Promise<void> => {
    const [start, { inbox, pending }] = [next, await open(next)]
    if (pending === 0) return void (next = Infinity)
    const subscription = connection.nats.subscribe(inbox)
    const silence = setTimeout(() => subscription.unsubscribe(), CONSUMER_SILENCE_MS_MAX)
    let arrived = 0
    try {
      for await (const message of subscription) {
        const delivery = parseDelivery(message)
        if (delivery === undefined) message.respond() // flow control
        else if (delivery.ordinal !== ++arrived) break
        else {
          read(delivery.entry)
          silence.refresh()
          next = delivery.pending === 0 ? Infinity : delivery.entry.seq + 1
          if (next > range.end) break
        }
      }
    } finally {
      clearTimeout(silence)
    }
    if (next === start) throw new Error("timed out reading the log")
  }
  while (next <= range.end) await retry(connection, readUntilInterrupted)
}

async function retry<Result>(connection: Connection, attempt: () => Promise<Result>): Promise<Result> {
  for (const deadlineMs = performance.now() + TIMEOUT_MS; ;) {
    try {
      return await attempt()
    } catch (cause) {
      if (performance.now() > deadlineMs || connection.nats.isClosed())
        throw new LogUnavailable(
          connection.nats.getServer(),
          connection.refusal ?? (cause instanceof Error ? cause.message : String(cause)),
          "Check that this NATS user has permission to read the log.",
        )
    }
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS))
  }
}
