import { isDeepStrictEqual } from "node:util"
import type { StreamConfig, StreamUpdateConfig } from "@nats-io/jetstream"
import type { Connection } from "../connection/connection.ts"
import { tryLockStream } from "./stream-lock.ts"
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
    using lock = await tryLockStream(connection, { stream, name: "lockstep-update" })
    if (lock === undefined) throw new Error("another command is updating the stream")
    await streams.update(stream, changeOf((await streams.info(stream)).config))
    const { config } = await streams.info(stream)
    if (!isDeepStrictEqual({ ...config, ...changeOf(config) }, config))
      throw new Error("another command has reverted the change")
  })
}
