// What the simulator needs to run a replica with other limits, and to read its disk and its callers' requests.
export { actorId } from "../../storage/row.ts"
export { decode } from "../../wire/codec.ts"
export { Header, JournalRecord } from "./record.ts"
export { Question } from "./request.ts"
export { Ring } from "./ring.ts"
export { LIMITS, type Limits } from "./limits.ts"
export { LeaderlessReplica } from "./replica.ts"
export { Row } from "./row.ts"
