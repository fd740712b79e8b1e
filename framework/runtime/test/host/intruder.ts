import {
  type Batch,
  BatchWriter,
  ClientId,
  decodeOutcomes,
  decodeVoteStatement,
  decodeVote,
  encode,
  type Outcome,
  SessionId,
  sliceOf,
  CORE_ENTRIES,
} from "@lockstep/core"
import { type Connection, openConnection } from "@lockstep/nats"

/** The fields of a hand-built batch. */
export type Sent = Omit<Batch, "_tag" | "traces" | "commands"> & {
  readonly commands: ReadonlyArray<SentCommand>
}

export interface SentCommand {
  readonly method: number
  readonly key: string
  readonly args: Uint8Array
}

/** A client that may publish on every subject of the group `"main"`, and builds its messages by hand. */
export interface Intruder extends AsyncDisposable {
  readonly connection: Connection
  readonly client: ClientId
  readonly session: SessionId
  /** Encodes a valid batch, with `given` overriding the defaults. */
  batch(given: Partial<Sent>): Buffer
  /** Appends an entry, and resolves with its position. */
  append(payload: Uint8Array): Promise<number>
  /** Appends a batch, and resolves with the outcomes of the first vote. */
  ask(given: Partial<Sent>): Promise<ReadonlyArray<Outcome>>
}

/** Connects an intruder and opens a valid session for it. */
export async function intrude(servers: string): Promise<Intruder> {
  const connection = await openConnection({ servers, name: "intruder" })
  const client = ClientId("crqhmv-intruder")
  const append = async (payload: Uint8Array): Promise<number> => {
    const ack = await connection.nats.request(`cmd.main.0.client.${client}`, payload, { timeout: 60_000 })
    return ack.json<{ readonly seq: number }>().seq
  }
  const session = SessionId(await append(CORE_ENTRIES.encode("Opening", { client, number: 0 })))
  let number = 1
  const batch = (given: Partial<Sent>): Buffer =>
    seal({
      client,
      session,
      number: number++,
      settledBelow: 0,
      methods: [ADD],
      commands: [command()],
      ...given,
    })
  const ask = async (given: Partial<Sent>): Promise<ReadonlyArray<Outcome>> => {
    const { promise, resolve } = Promise.withResolvers<ReadonlyArray<Outcome>>()
    const payload = batch(given)
    const latest = given.number ?? number - 1
    const stop = connection.subscribe(`vote.main.*.${given.client ?? client}`, (_, bytes) => {
      const vote = decodeVote(bytes)
      const statement = decodeVoteStatement(vote.statement)
      if (statement.number === latest) resolve(decodeOutcomes(vote.bytes, statement.count))
    })
    await append(payload)
    const outcomes = await promise
    stop()
    return outcomes
  }
  const close = () => connection.close()
  return { connection, client, session, batch, append, ask, [Symbol.asyncDispose]: close }
}

/** Returns a call to an otherwise unused counter, with `given` overriding the defaults. */
export function command(given: Partial<SentCommand> = {}): SentCommand {
  return { method: 0, key: "intruded", args: encode([1]), ...given }
}

const ADD = { type: "test/Counter", member: "add" }

function seal(batch: Sent): Buffer {
  const writer = new BatchWriter()
  for (const { method, key, args } of batch.commands) {
    const name = batch.methods[method] ?? ADD
    writer.add(name.type, name.member, key, sliceOf(args), undefined)
  }
  return writer.seal(batch)
}
