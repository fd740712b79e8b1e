import {
  type Connection,
  GroupMismatch,
  type LogRef,
  originFromMetadata,
  parseLogIdentity,
  readStreamInfo,
  streamName,
} from "@lockstep/nats"

const CHECK_INTERVAL_MS = 1000

/**
 * Finds out whether a client's calls fail because an operator has restored the group. The client belongs to the
 * earlier log: its signatures are invalid now, and it may have seen writes that no longer exist.
 */
export class RestoreDetector {
  readonly #connection: Connection
  readonly #log: LogRef & { readonly logId: string }
  #nextCheckAtMs = 0
  #newLogId: string | undefined

  constructor(connection: Connection, log: LogRef & { readonly logId: string }) {
    this.#connection = connection
    this.#log = log
  }

  /** The error for new calls, once the group is known to have been restored. */
  get error(): GroupMismatch | undefined {
    if (this.#newLogId === undefined) return undefined
    const remedy =
      "the group was restored after this client had connected, and this call was not sent. Close the client, and connect again"
    return new GroupMismatch(this.#log.group, "log id", this.#newLogId, this.#log.logId, remedy)
  }

  /** Call when a call has failed. Asks the servers in the background, at most once a second. */
  check(): void {
    if (performance.now() < this.#nextCheckAtMs) return
    this.#nextCheckAtMs = Number.POSITIVE_INFINITY
    void this.#read()
      .catch(() => undefined) // the next failed call checks again
      .finally(() => (this.#nextCheckAtMs = performance.now() + CHECK_INTERVAL_MS))
  }

  async #read(): Promise<void> {
    const { group, partition, logId: known } = this.#log
    const metadata = (await readStreamInfo(this.#connection, streamName(group, partition)))?.config.metadata
    const { logId } = parseLogIdentity(metadata)
    if (logId !== known && originFromMetadata(metadata) !== undefined) this.#newLogId = logId
  }
}
