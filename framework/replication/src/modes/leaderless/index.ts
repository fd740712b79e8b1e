// Internals for the simulator, which runs replicas with custom limits and decodes their disks and client
// requests.
export { actorId } from "../../storage/row.ts"
export { decode } from "../../wire/codec.ts"
export { Header, JournalRecord } from "./record.ts"
export { Question } from "./request.ts"
export { Ring } from "./ring.ts"
export { LIMITS, type Limits } from "./limits.ts"
export { LeaderlessReplica } from "./replica.ts"
export { Row } from "./row.ts"
