/**
 * The faults to tolerate. `"byzantine"`: a faulty replica may send arbitrary replies. `"crash"`: a faulty
 * replica stops replying, but never sends a wrong reply.
 */
export type FaultModel = "byzantine" | "crash"

/**
 * The number of replicas that execute every command, and the number of matching votes that decide its
 * outcome.
 */
interface VoteRequirement {
  readonly replicas: number
  readonly votes: number
}

/**
 * Returns the quorum sizes for f faults, given a trusted log (Schneider 1990; Yin et al. 2003). Byzantine
 * faults need 2f+1 replicas and f+1 matching votes, at least one of which is from a correct replica. Crash
 * faults need f+1 replicas and one vote.
 */
export function voteRequirementFor(faults: number, faultModel: FaultModel): VoteRequirement {
  if (!Number.isSafeInteger(faults) || faults < 0 || faults > FAULTS_MAX)
    throw new RangeError(`\`faults\` must be an integer from 0 to ${FAULTS_MAX}, got ${String(faults)}`)
  switch (faultModel) {
    case "byzantine":
      return { replicas: 2 * faults + 1, votes: faults + 1 }
    case "crash":
      return { replicas: faults + 1, votes: 1 }
    default:
      throw new TypeError(`\`faultModel\` must be "byzantine" or "crash", got ${JSON.stringify(faultModel)}`)
  }
}

const FAULTS_MAX = 10
