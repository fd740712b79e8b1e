import { randomBytes } from "node:crypto"
import { rmSync } from "node:fs"
import type { Client, HostEvent } from "lockstep"
import { type Server, startServer } from "lockstep/develop"
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest"
import { HostGroup } from "../groups/hosts.ts"
import { FOUR_MODES } from "./modes.ts"
import { walletIn } from "./wallet.ts"

const PAYLOAD_BYTES = 32 * 1024
/** Together these exceed one 512 KiB part of a reply. */
const PIECES = Array.from({ length: 24 }, () => new Uint8Array(randomBytes(25_000)))

let server: Server
beforeAll(async () => {
  server = await startServer({ config: `max_payload: ${PAYLOAD_BYTES}` })
})
afterAll(() => server.stop())

describe.each(FOUR_MODES)("%s on servers with a small max_payload", (name, mode) => {
  const Wallet = walletIn(mode)
  const events: Array<HostEvent["event"]> = []
  let group: HostGroup
  let client: Client

  beforeAll(async () => {
    group = await HostGroup.start([Wallet], {
      server,
      group: name.toLowerCase(),
      create: { checkpointEveryBatches: 4, log: { maxBytes: 2 ** 26, maxEntryBytes: PAYLOAD_BYTES } },
      hosting: { truncateMarginEntries: 0, onEvent: ({ event }) => void events.push(event) },
    })
    client = await group.connect({ limits: { deadlineMs: 20_000 } })
    for (const piece of PIECES) await client.actor(Wallet, "large").keep(piece)
  })
  afterAll(async () => {
    await client.close()
    await group[Symbol.asyncDispose]()
  })

  it("returns a result that is larger than a message", async () => {
    const kept = await client.actor(Wallet, "large").kept()
    expect(Buffer.concat(kept).equals(Buffer.concat(PIECES))).toBe(true)
    expect(events).not.toContain("failed")
  })

  it("rejects arguments that are larger than a message, and serves the next call", async () => {
    const wallet = client.actor(Wallet, "small")
    await expect(wallet.keep(new Uint8Array(PAYLOAD_BYTES))).rejects.toMatchObject({
      name: "InvalidArgument",
    })
    expect(await wallet.keep(new Uint8Array(1))).toBe(1)
  })

  it("transfers the state to a replica that lost its disk", async () => {
    const replica = group.backups.at(-1) ?? ""
    await group.stop(replica)
    rmSync(group.dataDir(replica), { recursive: true })
    await group.startAll([replica])
    const digests = () => new Set(group.hosts.map(({ status }) => status[0]?.stateDigest()))
    await vi.waitFor(() => expect(digests().size).toBe(1), { timeout: 20_000 })
    expect(events).not.toContain("failed")
    expect(events).not.toContain("forbidden")
  })
})
