import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { expect, it } from "vitest"
import { CHANNEL_START, createBatch } from "../../src/outbox/batch.ts"
import { ChannelReceiver } from "../../src/messaging/delivery/channel-receiver.ts"
import type { MessagingEntry } from "../../src/outbox/entry.ts"
import { DEFAULT_MESSAGING_LIMITS } from "../../src/outbox/settings.ts"
import { TransactionalOutbox } from "../../src/outbox/outbox.ts"

it("keeps no published copy that is beyond the window", () => {
  const [partition, voter] = [Partition(0), ReplicaId("r0")]
  const own = { group: GroupName("bank"), partition, partitions: 1, logId: "log" }
  const outbox = new TransactionalOutbox({ ...own, quorum: 1, definitions: new Map() })
  const limits = { ...DEFAULT_MESSAGING_LIMITS, windowBatches: 2 }
  outbox.operatorChanges.apply({
    _tag: "Change",
    revision: 1,
    id: "limits",
    change: { _tag: "Limits", limits },
  })
  const from = { group: GroupName("shop"), partition }
  const first = createBatch(CHANNEL_START, 1, [])
  const second = createBatch(first, 2, [])
  const receiver = new ChannelReceiver(outbox, from)
  const proposed: Array<MessagingEntry> = []

  receiver.handleCopies(voter, [first, second, createBatch(second, 3, [])])
  receiver.poll({
    nowMs: 0,
    position: 0,
    committed: 0,
    peers: { voters: [voter], quorum: 1 },
    wakeSpare: undefined,
    latencyMs: 0,
    requestRoom: () => true,
    requestAck: () => undefined,
    publishCopies: () => undefined,
    publishCursor: () => undefined,
    propose: (entry) => proposed.push(entry),
    report: () => undefined,
  })

  expect(proposed).toEqual([{ _tag: "Inbound", from, batches: [first.bytes, second.bytes] }])
})
