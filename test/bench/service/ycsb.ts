import { hash, randomBytes, randomInt } from "node:crypto"
import type { Scale } from "../scale.ts"
import { count } from "../table.ts"
import type { Operation, Store, Suite } from "./suite.ts"

export const FIELDS = 10
const FIELD_BYTES = 100

/** The core workloads A, B and C of the Yahoo! Cloud Serving Benchmark. */
export function ycsb(scale: Scale): Suite {
  const records = scale === "quick" ? 200 : 10_000
  // Drawn beforehand, because the load generator shares the cores.
  const keys = Array.from({ length: 50 * records }, () => `user${scrambledZipfian(records)}`)
  const mix = (readShare: number) => (): Operation => {
    const key = keys[randomInt(keys.length)] ?? ""
    return Math.random() < readShare ? ["read", key] : ["update", key, randomInt(FIELDS), randomValue()]
  }
  return {
    title: "YCSB behind node:http",
    settings: {
      source: "Cooper et al., Benchmarking Cloud Serving Systems with YCSB, SoCC 2010",
      records: `${count(records)}, of ${FIELDS} fields of ${FIELD_BYTES} bytes; scrambled Zipfian keys, constant ${THETA}`,
      workloads: "A reads 50 %, B 95 %, C 100 %; a read returns all fields, an update writes one",
      deviations: "the paper's data exceeds memory, and this fits; MD5 scrambles the keys, instead of FNV",
      checked: "every read returns a whole record; at the end, a read sees an update",
    },
    type: "UserRecord",
    records,
    insert: (index) => ["insert", `user${index}`, Array.from({ length: FIELDS }, randomValue)],
    workloads: { A: mix(0.5), B: mix(0.95), C: mix(1) },
    audit: () => ({ onBody, check }),
  }
}

const THETA = 0.99
/** YCSB draws a rank among this many items, whatever the number of records. */
const ITEMS = 1e10
/** The sum of 1 / rank^THETA over all items, and over the first two. */
const [ZETA, ZETA_2] = [26.469028, 1 + 0.5 ** THETA]
const ETA = (1 - (2 / ITEMS) ** (1 - THETA)) / (1 - ZETA_2 / ZETA)

/** Draws a rank as in Gray et al., Quickly Generating Billion-Record Synthetic Databases, and hashes it. */
function scrambledZipfian(records: number): number {
  const u = Math.random()
  const rank = Math.floor(u * ZETA < ZETA_2 ? u * ZETA : ITEMS * (ETA * u - ETA + 1) ** (1 / (1 - THETA)))
  return Number.parseInt(hash("md5", String(rank)).slice(0, 12), 16) % records
}

const TEXT = randomBytes(1 << 16).toString("base64url")

function randomValue(): string {
  const start = randomInt(TEXT.length - FIELD_BYTES)
  return TEXT.slice(start, start + FIELD_BYTES)
}

function onBody(body: string): void {
  if (body !== "null" && body.length < FIELDS * FIELD_BYTES) throw new Error(`A read returned ${body}.`)
}

async function check(store: Store): Promise<void> {
  const value = randomValue()
  await store(["update", "user0", 3, value])
  const fields = await store(["read", "user0"])
  if (!Array.isArray(fields) || fields[3] !== value) throw new Error("A read missed an update.")
}
