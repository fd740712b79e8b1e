import { JetStreamApiError } from "@nats-io/jetstream"
import type { Connection } from "../connection/connection.ts"
import { isDenial } from "../connection/probe.ts"

interface StreamLock {
  readonly stream: string
  readonly name: string
}

const LOCK_TIMEOUT_MS = 2000
const CONSUMER_NAME_IN_USE = 10013

/**
 * Takes an advisory lock, or returns undefined if it is taken. A new leader of the stream forgets the lock, and a user
 * without permission passes it, so safety must not depend on it.
 *
 * The lock is a push consumer on the stream's leader. The server refuses to give it another inbox while the
 * current one has a subscriber. So the lock ends with its holder's subscription, also if the holder dies.
 */
export async function tryLockStream(
  connection: Connection,
  lock: StreamLock,
): Promise<Disposable | undefined> {
  const inbox = connection.inbox()
  const holding = connection.nats.subscribe(inbox, { callback: () => undefined })
  try {
    await createConsumer(connection, lock, inbox)
    return { [Symbol.dispose]: () => holding.unsubscribe() }
  } catch (cause) {
    holding.unsubscribe()
    if (cause instanceof JetStreamApiError && cause.code === CONSUMER_NAME_IN_USE) return undefined
    throw cause
  }
}

async function createConsumer(
  { nats, jetStreamApi }: Connection,
  { stream, name }: StreamLock,
  inbox: string,
): Promise<void> {
  const config = {
    name,
    deliver_subject: inbox,
    deliver_policy: "new",
    ack_policy: "none",
    headers_only: true,
    direct: true,
  }
  const subject = `${jetStreamApi}.CONSUMER.CREATE.${stream}.${name}`
  const reply = await nats
    .request(subject, JSON.stringify({ stream_name: stream, config }), { timeout: LOCK_TIMEOUT_MS })
    .catch((cause: Error) => {
      if (!isDenial(cause)) throw cause
    })
  const { error } =
    reply?.json<{ readonly error?: ConstructorParameters<typeof JetStreamApiError>[0] }>() ?? {}
  if (error !== undefined) throw new JetStreamApiError(error)
}
