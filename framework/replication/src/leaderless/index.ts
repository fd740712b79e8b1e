// What the simulator needs to read a replica's disk, and what callers send it.
export { actorId } from "../row.ts"
export { decode } from "./codec.ts"
export { Header, JournalRecord } from "./record.ts"
export { Question } from "./request.ts"
export { Ring } from "./ring.ts"
