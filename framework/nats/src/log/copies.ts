import { type GroupName, Partition } from "@lockstep/core"
import type { Connection } from "../connection/connection.ts"
import { streamInfo } from "./stream.ts"
import { streamName } from "./subjects.ts"

/** What one server says of its copy of a log. */
export interface LogCopy {
  readonly server: string
  /** Others follow it: what it lacks replicas are not given. */
  readonly isLeader: boolean
  /** Entries that it has lost, as far as it knows: at least so many. Nobody may delete one. */
  readonly missing: number
  readonly bytes: number
  /** What the log may take; Infinity without a bound. */
  readonly bytesMax: number
}

/**
 * What the servers say of their copies, by partition. Whoever leads a log says what it has noticed to be lost; of the others it shows only where entries are missing between
 * those that they have, and only where the account may ask them (infra/nats shows how to allow it).
 */
export async function readCopies(
  connection: Connection,
  { group, partitions }: { readonly group: GroupName; readonly partitions: number },
): Promise<ReadonlyArray<ReadonlyArray<LogCopy>>> {
  const answers = await askAll(connection)
  const read = async (name: string): Promise<ReadonlyArray<LogCopy>> => {
    // without details a server does not say what it has lost
    const info: Described | undefined = await streamInfo(connection, name, { deleted_details: true })
    if (info === undefined) return []
    const leader = info.cluster?.leader ?? answers[0]?.server ?? "the only server"
    const others = answers.flatMap(({ server, streams }) => {
      const stream = streams.find((each) => each.name === name)
      return stream === undefined || server === leader ? [] : [copyOf(server, stream, "follows")]
    })
    return [copyOf(leader, info, "leads"), ...others]
  }
  return Promise.all(
    Array.from({ length: partitions }, (_, index) => read(streamName(group, Partition(index)))),
  )
}

/** As servers describe a stream, in what is read here. */
interface Described {
  readonly name?: string
  readonly config?: { readonly max_bytes?: number }
  readonly cluster?: { readonly leader?: string }
  readonly state: {
    readonly messages: number
    readonly bytes: number
    readonly first_seq: number
    readonly last_seq: number
    readonly lost?: { readonly msgs?: ReadonlyArray<number> | null; readonly bytes?: number }
  }
}

interface Answer {
  readonly server?: { readonly name?: string }
  readonly data?: {
    readonly account_details?: ReadonlyArray<{ readonly stream_detail?: ReadonlyArray<Described> }>
  }
}

async function askAll(
  connection: Connection,
): Promise<ReadonlyArray<{ readonly server: string; readonly streams: ReadonlyArray<Described> }>> {
  const question = JSON.stringify({ accounts: true, streams: true, config: true })
  const found = []
  try {
    const options = { strategy: "stall", maxWait: 1000, stall: 200 } as const
    for await (const answer of await connection.nats.requestMany("lockstep.settings", question, options)) {
      const { server, data } = answer.json<Answer>()
      const streams = (data?.account_details ?? []).flatMap((account) => account.stream_detail ?? [])
      found.push({ server: server?.name ?? "unknown", streams })
    }
  } catch {
    // nobody may ask, or nobody answers: what was heard counts
  }
  return found
}

function copyOf(server: string, { state, config }: Described, role: "leads" | "follows"): LogCopy {
  const { messages, bytes, first_seq: first, last_seq: last, lost } = state
  const bytesMax = config?.max_bytes ?? 0
  // one that holds nothing says that it begins behind its end, or at 0
  const gaps = messages === 0 ? 0 : last - first + 1 - messages
  const noticed = Math.max(lost?.msgs?.length ?? 0, (lost?.bytes ?? 0) > 0 ? 1 : 0)
  return {
    server,
    isLeader: role === "leads",
    missing: Math.max(0, gaps, noticed),
    bytes,
    bytesMax: bytesMax > 0 ? bytesMax : Number.POSITIVE_INFINITY,
  }
}
