import { isDeepStrictEqual } from "node:util"
import { JetStreamApiError, type StreamConfig, type StreamUpdateConfig } from "@nats-io/jetstream"
import { PermissionViolationError } from "@nats-io/transport-node"
import type { Connection } from "../connection/connection.ts"
import { callJetStreamWithRetries } from "./stream.ts"

/**
 * Changes a stream's configuration. `changeOf` gets the current one, and may be called several times. Rejects
 * with LogUnavailable.
 *
 * JetStream replaces the whole configuration, and has no compare-and-set. So every writer takes the stream's
 * lock first. It also reads the result back, because a new leader forgets the lock, and some users cannot take it.
 */
export function updateStream(
  connection: Connection,
  stream: string,
  changeOf: (config: StreamConfig) => Partial<StreamUpdateConfig>,
): Promise<void> {
  return callJetStreamWithRetries(connection, `could not update stream ${stream}`, async (streams) => {
    const inbox = connection.inbox()
    const holding = connection.nats.subscribe(inbox, { callback: () => undefined })
    try {
      await lock(connection, stream, inbox)
      await streams.update(stream, changeOf((await streams.info(stream)).config))
      const { config } = await streams.info(stream)
      if (!isDeepStrictEqual({ ...config, ...changeOf(config) }, config))
        throw new Error("another command has reverted the change")
    } finally {
      holding.unsubscribe()
    }
  })
}

/**
 * The lock is a push consumer on the stream's leader. The server refuses to give it another inbox while the
 * current one has a subscriber. So the lock ends with its holder's subscription, also if the holder dies.
 */
async function lock({ nats, jetStreamApi }: Connection, stream: string, inbox: string): Promise<void> {
  const config = {
    name: LOCK_NAME,
    deliver_subject: inbox,
    deliver_policy: "new",
    ack_policy: "none",
    headers_only: true,
    direct: true,
  }
  const subject = `${jetStreamApi}.CONSUMER.CREATE.${stream}.${LOCK_NAME}`
  const reply = await nats
    .request(subject, JSON.stringify({ stream_name: stream, config }), { timeout: LOCK_TIMEOUT_MS })
    .catch((cause: Error) => {
      if (![cause, cause.cause].some((one) => one instanceof PermissionViolationError)) throw cause
    })
  const { error } =
    reply?.json<{ readonly error?: ConstructorParameters<typeof JetStreamApiError>[0] }>() ?? {}
  if (error?.err_code === CONSUMER_NAME_IN_USE) throw new Error("another command is updating the stream")
  if (error !== undefined) throw new JetStreamApiError(error)
}

const LOCK_NAME = "lockstep-update"
const LOCK_TIMEOUT_MS = 2000
const CONSUMER_NAME_IN_USE = 10013
