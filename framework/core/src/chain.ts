import { ByteWriter } from "./bytes.ts"
import { digest } from "./digest.ts"
import type { Entry } from "./entry.ts"
import type { Digest } from "./ids.ts"

/**
 * Returns the hash chain's value before the first entry. It depends on the log's id, so a deleted and
 * recreated log has a different chain.
 */
export function initialChainHash(logId: string): Digest {
  return digest(`lockstep log ${logId}`)
}

/**
 * Extends the hash chain by one entry: chain(s) = H(chain(s−1) ‖ seq ‖ time ‖ source ‖ payload). Two replicas
 * with the same chain have read identical entries, in the same order, since the start of the log.
 */
export function extendHashChain(chain: Digest, entry: Entry): Digest {
  link.reset()
  link.ascii(chain)
  link.natural64(entry.seq)
  link.uint64(entry.timeNs)
  link.string(entry.source)
  link.raw(entry.payload)
  return digest(link.view())
}

const link = new ByteWriter(4096)
