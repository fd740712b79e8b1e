// The checks for actors that earlier versions of Lockstep have erased, and the replay that rebuilds them.
export {
  downloadLatestSnapshot,
  erasedNameOf,
  erasedNamesIn,
  replayErasures,
  type ReplayOrigin,
  type SurveyedPartition,
  votingPartitionsOf,
} from "./erased-actors.ts"
export { checkNoneErased, findErasedActors, warningOfErased } from "./erasure-checks.ts"
