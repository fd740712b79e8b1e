import {
  decodeEnvelope,
  decodeVoteStatement,
  decodeVote,
  encodeVoteStatement,
  encodeVote,
  Epoch,
  Malformed,
  type ReplicaId,
  CORE_ENTRIES,
} from "@lockstep/core"
import type { ReplicaOutput } from "@lockstep/replication"
import type { Random } from "../../scheduler/random.ts"

/**
 * Simulates two colluding Byzantine replicas. `output` comes from one of them. The other, `accomplice`, has
 * been removed from the group.
 *
 * If `output` is a vote on a result or an announcement of a checkpoint's digest, returns a copy that names
 * `accomplice` as the sender. Returns undefined for any other output. A copied vote claims to belong to
 * either the current or the previous membership epoch.
 *
 * Receivers then get the same wrong result from two replicas. They must not count the copy from the removed
 * replica.
 */
export function copyMessageAsColludingReplica(
  output: ReplicaOutput,
  accomplice: ReplicaId,
  random: Random,
): ReplicaOutput | undefined {
  try {
    if (output._tag === "Send") {
      const { statement: said, parts, bytes } = decodeVote(output.bytes)
      const statement = decodeVoteStatement(said)
      const epoch = random.chance(0.5) ? statement.epoch : Epoch(statement.epoch - 1)
      const claimed = encodeVoteStatement({ ...statement, epoch })
      const [vote] = encodeVote(accomplice, claimed, parts === 1 ? bytes : undefined)
      return vote && { ...output, bytes: vote }
    }
    if (output._tag === "Append") {
      const attestation = decodeEnvelope(output.bytes)
      if (attestation._tag !== "Attestation") return undefined
      return { ...output, bytes: CORE_ENTRIES.encode("Attestation", { ...attestation, replica: accomplice }) }
    }
    return undefined
  } catch (cause) {
    if (cause instanceof Malformed) return undefined // the liar sent garbage
    throw cause
  }
}
