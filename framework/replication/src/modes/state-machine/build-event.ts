import { describeBuildDifferences } from "@lockstep/core"
import type { ReplicaEvent } from "../../protocol/event.ts"
import type { BuildActivation } from "./active-build-tracker.ts"

/** Returns the event that tells operators that the group has switched to another build. */
export function buildEventOf({ build, since, before }: BuildActivation): ReplicaEvent {
  const differences = before ? describeBuildDifferences(before, build) : []
  return { event: "build", build: build.digest, since, differences }
}
