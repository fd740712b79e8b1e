// Internals for the simulator, which runs replicas with custom limits and decodes their disks and client
// requests.
export { actorRowId } from "../../storage/row.ts"
export { decode } from "@lockstep/core/codec"
export { LeaderlessCheckpointHeader, LeaderlessJournalRecord } from "./record.ts"
export { LeaderlessRequest } from "./request.ts"
export { PlacementRing } from "./placement-ring.ts"
export { DEFAULT_LEADERLESS_LIMITS, type LeaderlessLimits } from "./limits.ts"
export { LeaderlessReplica } from "./replica.ts"
export { Row } from "./row.ts"
