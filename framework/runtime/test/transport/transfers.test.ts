import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { openConnection } from "@lockstep/nats"
import { Command, connect, host, Replicated, stateMachine } from "lockstep"
import { startServer } from "lockstep/develop"
import { expect, it } from "vitest"
import {
  decodeCheckpointTransferMessage,
  encodeCheckpointTransferMessage,
} from "../../src/transport/transfer.ts"

@Replicated({ name: "test/Alone", version: 1, mode: stateMachine({ faults: 0, faultModel: "crash" }) })
class Alone {
  count = 0

  @Command()
  add(): number {
    return ++this.count
  }
}

it("a replica serves checkpoint requests from new peers, however many peers came before", async () => {
  const dataDir = mkdtempSync(join(tmpdir(), "lockstep-transfers-"))
  {
    await using server = await startServer()
    const create = { replicas: ["r0"] }
    await using _ = await host({ servers: server.url, actors: [Alone], replica: "r0", dataDir, create })
    await using peers = await openConnection({ servers: server.url, name: "peers" })
    const names = Array.from({ length: 100 }, (__, i) => `replacement-${i}`)
    const answered: Array<string> = []
    peers.subscribe("transfer.main.0.*.r0", (subject) => void answered.push(subject.split(".")[3] ?? ""))
    for (const name of names)
      peers.publish(
        `transfer.main.0.r0.${name}`,
        encodeCheckpointTransferMessage({ _tag: "Asks", request: { _tag: "Manifest", seq: 7 } }),
      )
    await expect.poll(() => answered, { timeout: 60_000 }).toEqual(names)
  }
  rmSync(dataDir, { recursive: true })
})

it("a replica reads a bounded number of buckets per request, however many a peer wants", async () => {
  const dataDir = mkdtempSync(join(tmpdir(), "lockstep-transfers-"))
  {
    await using server = await startServer()
    const create = { replicas: ["r0"], checkpointEveryBatches: 1 }
    await using alone = await host({ servers: server.url, actors: [Alone], replica: "r0", dataDir, create })
    await using client = await connect({ servers: server.url })
    await client.actor(Alone, "a").add()
    await expect.poll(() => alone.status[0]?.durable, { timeout: 60_000 }).toBeGreaterThan(0)
    await using peer = await openConnection({ servers: server.url, name: "peer" })
    const answers: Array<string> = []
    peer.subscribe("transfer.main.0.r1.r0", (_, bytes) => {
      const message = decodeCheckpointTransferMessage(bytes)
      answers.push(message._tag === "Answers" ? message.answer._tag : message._tag)
    })
    const wanted = Array.from({ length: 20_000 }, (_, index) => ({ index, part: 0 }))
    const seq = alone.status[0]?.durable ?? 0
    const request = { _tag: "Pieces", seq, wanted } as const
    peer.publish("transfer.main.0.r0.r1", encodeCheckpointTransferMessage({ _tag: "Asks", request }))
    await expect.poll(() => answers.at(-1), { timeout: 60_000 }).toBe("Paused")
    expect(answers).toHaveLength(512 + 1)
  }
  rmSync(dataDir, { recursive: true })
})
