import { OUTBOX_CLASS } from "@lockstep/actor"
import { type Build, semanticsVersionOf } from "@lockstep/core"

// The points in which earlier execution rules differ for a partition. Replicas derive the active build from old
// entries too, and attest the result, so these answers never change.

/** Whether a log that was created under these rules gets its first build from f+1 voters. If not, it needs all. */
export function beginsWithBuildUnder(semantics: number): boolean {
  return semantics >= 4
}

/** Whether a build's voters confirm it again after each checkpoint that precedes the log's first build. */
export function confirmsAgain(build: Build): boolean {
  return beginsWithBuildUnder(semanticsVersionOf(build)) || build.classes.has(OUTBOX_CLASS.type)
}

/** Whether a build's replicas activate a build that lacks a class. */
export function mayLoseClasses(build: Build): boolean {
  return semanticsVersionOf(build) >= 4
}

/** Whether replies wait for certificates for as long as a voter runs another build, and not only for ten minutes. */
export function holdsWhileMixed(build: Build): boolean {
  return semanticsVersionOf(build) >= 5
}

/** Whether calls have a time limit, and the voters can agree to skip one that exceeds it. */
export function votesOnStuckCalls(semantics: number): boolean {
  return semantics >= 4
}

/** Whether the calls of today's clients can be executed. Earlier rules take some of their arguments for malformed. */
export function readsWireForm(semantics: number): boolean {
  return semantics >= 5
}

/** Whether outdated clients are refused. Earlier rules have executed their calls, and a replay must do the same. */
export function refusesOutdatedClients(semantics: number): boolean {
  return semantics >= 6
}

/** Whether a build has Lockstep 0.2.0 or earlier, which must not run again. */
export function isOutdatedBuild(build: Build): boolean {
  return semanticsVersionOf(build) < 5
}

/** Whether a partition takes a secret. Replicas of earlier rules would attest a state without it. */
export function takesSecret(semantics: number): boolean {
  return semantics >= 6
}

/** Whether the voters of an erasure-coded group agree on their code. Earlier rules would attest a header without it. */
export function agreesOnCode(semantics: number): boolean {
  return semantics >= 6
}

/** Whether all work of an entry shares one budget. Earlier rules limit only the pages of a client's batch. */
export function budgetsEntries(semantics: number): boolean {
  return semantics >= 6
}

/** Without that budget, a batch's remaining commands are postponed once it has written this many bytes of pages. */
export const EARLIER_BATCH_PAGE_BYTES_MAX = 32 * 1024 * 1024

/** Whether every write of a page brings the next checkpoint closer. Earlier rules count only a page's first one. */
export function countsRewrittenPages(semantics: number): boolean {
  return semantics >= 6
}
