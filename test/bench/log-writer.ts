import {
  BatchWriter,
  ClientId,
  encodeIntoSharedBuffer,
  GroupName,
  Partition,
  SessionId,
  CORE_ENTRIES,
} from "@lockstep/core"
import {
  type LogAppender,
  type AppendResult,
  type Connection,
  openLogAppender,
  openConnection,
} from "@lockstep/nats"

/** The maximum number of unacknowledged entries. */
const WINDOW = 1024

/** The commands to write: one method of one class, on these keys in turn. */
export interface Script {
  readonly type: string
  readonly member: string
  readonly keys: ReadonlyArray<string>
}

/**
 * Writes a log as one client would, but without waiting for replicas, so only the server limits its speed.
 * Every command has a unique number, so none is dropped as a duplicate.
 */
export class LogWriter implements AsyncDisposable {
  readonly #connection: Connection
  readonly #appender: LogAppender
  readonly #script: Script
  readonly #batch = new BatchWriter()
  readonly #args = encodeIntoSharedBuffer([])
  #session: SessionId | undefined
  /** The number of commands written, which is also the next command's number. */
  #written = 0
  #unacknowledged = 0
  #failure: Error | undefined
  #woken = Promise.withResolvers<void>()

  private constructor(connection: Connection, group: GroupName, script: Script) {
    this.#connection = connection
    this.#script = script
    this.#appender = openLogAppender(
      connection,
      { group, partition: Partition(0), writer: { client: CLIENT } },
      (_, result) => this.#acknowledged(result),
    )
  }

  static async open(servers: ReadonlyArray<string>, group: string, script: Script): Promise<LogWriter> {
    const connection = await openConnection({ servers, name: "lockstep-bench-scribe" })
    const logWriter = new LogWriter(connection, GroupName(group), script)
    logWriter.#append(CORE_ENTRIES.encode("Opening", { client: CLIENT, number: 0 }))
    await logWriter.#until(0)
    return logWriter
  }

  /** Returns the number of commands in the log for this key. */
  writtenOf(key: number): number {
    const { length: keys } = this.#script.keys
    return Math.floor((this.#written + keys - 1 - key) / keys)
  }

  /** Resolves when all entries are in the log. */
  async write(entries: number, commandsEach: number): Promise<void> {
    for (let i = 0; i < entries; i++) {
      if (this.#unacknowledged >= WINDOW) await this.#until(WINDOW / 2)
      this.#append(this.#next(commandsEach))
    }
    await this.#until(0)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#appender.close()
    await this.#connection.close()
  }

  #next(commands: number): Uint8Array {
    const { type, member, keys } = this.#script
    if (this.#session === undefined) throw new Error("the log has no session")
    const number = this.#written
    for (let i = 0; i < commands; i++) {
      const key = keys[this.#written++ % keys.length] ?? ""
      this.#batch.add(type, member, key, this.#args, undefined)
    }
    return this.#batch.seal({ client: CLIENT, session: this.#session, number, settledBelow: number })
  }

  #append(payload: Uint8Array): void {
    this.#unacknowledged++
    this.#appender.append(payload, 0)
  }

  #acknowledged(result: AppendResult): void {
    if (result._tag !== "Appended")
      this.#failure = new Error(`the log could not be written: ${result.detail}`)
    else this.#session ??= SessionId(result.seq)
    this.#unacknowledged--
    this.#woken.resolve()
  }

  /** Resolves when at most this many entries are unacknowledged. */
  async #until(unacknowledged: number): Promise<void> {
    while (this.#unacknowledged > unacknowledged) {
      this.#woken = Promise.withResolvers()
      await this.#woken.promise
      if (this.#failure !== undefined) throw this.#failure
    }
  }
}

const CLIENT = ClientId("crqhmv-scribe")
