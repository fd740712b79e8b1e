import { stateMachine } from "lockstep"
import { profileOf } from "./profile.ts"

/** The profile class for a single-replica group, so that one process is all there is to measure. */
export const Solo = profileOf(stateMachine({ faults: 0, faultModel: "crash" }))

export const actors = [Solo]
