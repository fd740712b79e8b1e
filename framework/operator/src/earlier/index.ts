// The checks for actors that earlier versions of Lockstep have erased, and the replay that rebuilds them.
export {
  downloadLatestSnapshot,
  erasedActorsIn,
  erasedNameOf,
  erasedNamesIn,
  replayErasures,
  type ReplayOrigin,
  type SurveyedPartition,
  votingPartitionsOf,
} from "./erased-actors.ts"
