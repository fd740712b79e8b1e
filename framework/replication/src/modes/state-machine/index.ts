export { type CheckpointHeader, decodeCheckpointHeader } from "./checkpoint.ts"
export * from "./client.ts"
export * from "./mode.ts"
export * from "./replica.ts"
