import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { type Digest, initialRoster, Malformed, ReplicaId } from "@lockstep/core"
import { Scrubber } from "@lockstep/replication"
import { expect, it } from "vitest"
import { CheckpointPersister } from "../../src/storage/checkpoint-persister.ts"
import { removeDatabase } from "../../src/storage/database.ts"
import { CheckpointStore } from "../../src/storage/store.ts"
import { checkpointOf, PLACE, rootOf, rowsOf, temporaryFolder } from "./filled-store.ts"

const ROWS = new Map([...rowsOf(40, 60, "small"), ...rowsOf(2, 6000, "large")])
const CHECKPOINT = checkpointOf(7, ROWS)
const FLIPS = 120

function open(folder: string, replica: string) {
  const persister = new CheckpointPersister(
    folder,
    PLACE,
    () => undefined,
    () => undefined,
  )
  const scrubber = new Scrubber({
    replica: ReplicaId(replica),
    store: persister.repairable,
    status: () => ({ caughtUp: true, roster: initialRoster(["r0", "r1"].map(ReplicaId)) }),
    rootOf: (header) => Buffer.from(header).toString() as Digest,
    bytesPerSecond: () => 2 ** 30,
    restMs: 500,
  })
  persister.onRuined = (detail) => scrubber.noteRuin(detail)
  /** Loads the checkpoint as a replica does. Returns undefined if the store has found it damaged. */
  const restore = () =>
    persister.restore(({ header, rows }) => {
      if (rootOf(rows) !== Buffer.from(header).toString()) throw new Malformed("the rows do not match")
      return persister.headers.map(({ seq, log }) => `${seq} ${log}`).join()
    })
  return { persister, scrubber, restore }
}

/** Yields copies of a database that each have one flipped bit, spread over the bytes that are not zero. */
function* damagedCopiesOf(bytes: Buffer): Generator<readonly [at: number, copy: Buffer]> {
  const used = [...bytes.keys()].filter((at) => at < 100 || bytes[at] !== 0)
  const structural = used.filter((at) => !/[a-z\d ]{8}/.test(bytes.toString("latin1", at - 4, at + 4)))
  for (let flip = 0; flip < FLIPS; flip++) {
    const among = flip % 4 === 0 ? used : structural
    const [at, copy] = [among[Math.floor((flip * among.length) / FLIPS)] ?? 0, Buffer.from(bytes)]
    copy[at] = (copy[at] ?? 0) ^ (1 << (Math.floor(flip / 4) % 8))
    yield [at, copy]
  }
}

it("a flipped bit anywhere in a database is harmless, repaired, or given up", { timeout: 600_000 }, () => {
  const [folder, peerFolder] = [temporaryFolder(), temporaryFolder()]
  const store = new CheckpointStore(peerFolder, PLACE)
  store.write(CHECKPOINT)
  store.close()
  const [intact, file] = [readFileSync(store.file), join(folder, "g-0-r0.sqlite")]
  const peer = open(peerFolder, "r1")
  const counts = { harmless: 0, repaired: 0, "given up": 0, "found at the next start": 0 }
  for (const [at, copy] of damagedCopiesOf(intact)) {
    removeDatabase(file)
    writeFileSync(file, copy)
    const { persister, scrubber, restore } = open(folder, "r0")
    const seen = new Set<string>()
    for (let nowMs = 500; nowMs <= 7000 && scrubber.fatalDamage === undefined; nowMs += 500)
      for (const output of scrubber.tick(nowMs)) {
        seen.add(output._tag)
        for (const reply of output._tag === "Request" ? peer.scrubber.serve(output.request) : [])
          for (const { _tag } of scrubber.handleReply(ReplicaId("r1"), reply)) seen.add(_tag)
      }
    const isGivenUp = scrubber.fatalDamage !== undefined
    expect(!seen.has("Damaged") || seen.has("Repaired") || isGivenUp, `byte ${at}`).toBe(true)
    const restored = restore()
    expect([undefined, "7 log"], `byte ${at}`).toContain(restored)
    const outcome = seen.has("Repaired") ? "repaired" : "harmless"
    counts[isGivenUp ? "given up" : restored === undefined ? "found at the next start" : outcome]++
    persister.close()
  }
  peer.persister.close()
  expect(counts.repaired).toBeGreaterThan(FLIPS / 4)
  expect(counts["found at the next start"]).toBeLessThan(FLIPS / 20)
})
