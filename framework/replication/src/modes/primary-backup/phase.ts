import { invariant } from "@lockstep/core"
import type { HaltReport } from "../../protocol/halt.ts"
import type { CheckpointDownload } from "../../storage/checkpoint-download.ts"
import type { CheckpointFinder } from "./checkpoint-finder.ts"

/** A phase in a replica's life cycle, whatever its role. The status of an ended replica describes its `last` phase. */
export type Phase =
  | RunningPhase
  /** The replica ignores all inputs. */
  | { readonly _tag: "Halted"; readonly last: RunningPhase; readonly report: HaltReport }
  /** The shell replaces this instance with a new one. */
  | { readonly _tag: "Replaced"; readonly last: RunningPhase }

/** A replica has a `finder` while it lacks entries that the log has deleted. It reads no entries then. */
export type RunningPhase =
  /** The replica reads the log, and acts as the primary or as a backup. */
  | { readonly _tag: "Following"; readonly finder?: undefined }
  /** The replica looks for a peer's checkpoint that covers the deleted entries. */
  | { readonly _tag: "Searching"; readonly finder: CheckpointFinder }
  /** The replica downloads a checkpoint, and takes no records. If the download fails, a `finder` searches on. */
  | {
      readonly _tag: "Fetching"
      readonly download: CheckpointDownload
      readonly finder: CheckpointFinder | undefined
    }

export function isRunning(phase: Phase): phase is RunningPhase {
  return phase._tag !== "Halted" && phase._tag !== "Replaced"
}

/** Returns the phase of a running replica that downloads nothing. */
export function phaseWithoutDownload(finder: CheckpointFinder | undefined): RunningPhase {
  return finder === undefined ? { _tag: "Following" } : { _tag: "Searching", finder }
}

/** Crashes on an illegal move. A running phase may lead to any other, because the log can reattach at any time. */
export function checkTransition(current: Phase, next: Phase): void {
  invariant(isRunning(current), `a replica may go from ${current._tag} to ${next._tag}`)
  if (next._tag !== "Fetching") return
  if (current._tag === "Fetching")
    invariant(next.download === current.download, "no download replaces another")
  else invariant(next.finder === current.finder, "a download neither begins nor ends a search")
}
