import { openConnection } from "@lockstep/nats"
import { connect, host } from "lockstep"
import { createGroup } from "lockstep/admin"
import { expect, it } from "vitest"
import { FOUR_MODES } from "../../../test/conformance/modes.ts"
import { walletIn } from "../../../test/conformance/wallet.ts"
import { REPLICAS, startClosed } from "./closed.ts"

const PAYLOAD_BYTES = 64 * 1024
/** Close to the largest argument that a client accepts: the signature has to fit beside it. */
const PIECE = new Uint8Array(PAYLOAD_BYTES - 2750)

it.for(FOUR_MODES)("a signed %s group returns results that exceed max_payload", async ([, mode]) => {
  const Wallet = walletIn(mode)
  await using stack = new AsyncDisposableStack()
  const { as, project } = stack.use(
    await startClosed({ edit: (config) => config.replace(/(?<=max_payload\W+)\d+/, String(PAYLOAD_BYTES)) }),
  )
  expect(stack.use(await openConnection(as("operator"))).payloadBytesMax).toBe(PAYLOAD_BYTES)
  const log = { copies: 1, maxBytes: 2 ** 26, maxEntryBytes: 2 ** 20 } as const
  await createGroup({ ...as("operator"), replicas: REPLICAS, log, environment: "development", signed: true })
  for (const replica of REPLICAS) {
    const options = { replica, actors: [Wallet], dataDir: project.path(replica) }
    stack.use(await host({ ...as(`replica-${replica}`), ...options }))
  }
  const client = stack.use(await connect({ ...as("caller-shop"), limits: { deadlineMs: 30_000 } }))
  const wallet = client.actor(Wallet, "a")
  for (const count of [1, 2, 3]) expect(await wallet.keep(PIECE)).toBe(count)
  expect(Buffer.concat(await wallet.kept())).toHaveLength(3 * PIECE.length)
})
