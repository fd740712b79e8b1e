import { classVersionsOf } from "@lockstep/actor"
import { encodePeerReport, type Schema } from "@lockstep/core"
import type { MessagingView, ReplicaRole, SplitView } from "../../protocol/status.ts"
import type { TermStatus } from "../../protocol/term.ts"
import type { Backup } from "./backup.ts"
import type { ReplicaState } from "./replica-state.ts"
import { Primary } from "./primary.ts"
import { summarizeCurrentTerm } from "./term-report.ts"
import { VOTERS_MIN } from "./term-tracker.ts"
import { describeSharedModeOptions } from "./setting-mismatches.ts"

/** Returns the status of the current term, including this replica's role and counters. */
export function termStatus(
  state: ReplicaState,
  role: Primary | Backup,
  own: Pick<TermStatus, "offer" | "hasCopiedRecords">,
): TermStatus {
  const isPrimary = role instanceof Primary
  return {
    ...summarizeCurrentTerm(state),
    isPrimary: isPrimary,
    mayLeave: isPrimary ? !role.hasSuccessor && role.isIdle : !state.terms.isInSync(state.identity),
    executing: isPrimary ? role.executing : 0,
    leased: isPrimary && role.leased,
    committed: state.store.committed,
    logBelow: state.terms.current.logBelow,
    lag: isPrimary ? role.lag : new Map(),
    truncated: state.truncated,
    degradedCommands: state.degradedCommands,
    failovers: state.failovers,
    margin: isPrimary ? role.margin : undefined,
    ...own,
  }
}

/**
 * Returns the replica's outbox for reading. Only a primary with a lease releases it. The state of any other
 * replica may be stale, and would mislead a subscriber or an operator.
 */
export function messagingViewOf(
  { store, nowMs, handledMessages: executed }: ReplicaState,
  role: Primary | Backup,
  outbox: MessagingView["outbox"],
): MessagingView {
  const isPrimary = role instanceof Primary
  return {
    outbox,
    relay: (isPrimary ? role.messaging?.relay : undefined) ?? { isStalled: () => false },
    position: isPrimary ? store.history.last : store.committed,
    committed: isPrimary && role.freshAtMs >= nowMs ? store.committed : undefined,
    executed,
  }
}

/**
 * Returns the replica's state of splits. An operator believes a single report, so only a primary with a lease makes
 * one. A split record is final once it is committed, also where other committed records can be lost.
 */
export function splitViewOf({ store, nowMs }: ReplicaState, role: Primary | Backup): SplitView {
  const { state, partitions, ownership, isDrained } = store.storedSplit.tracker
  const primary = role instanceof Primary && role.freshAtMs >= nowMs ? role : undefined
  const dividedAt = state.phase._tag === "Divided" ? state.phase.handover.position : 0
  return {
    state,
    partitions,
    ownership,
    isDrained,
    isCommitted: primary?.splits.isCommitted === true,
    finalUpTo: dividedAt <= store.committed ? dividedAt : 0,
    isDurable: primary?.isStartDurable === true,
  }
}

/** Returns this replica's role in the current roster. */
export function rosterRoleOf({ terms, options }: ReplicaState): ReplicaRole {
  const { voters, standbys } = terms.roster
  if (voters.includes(options.replica)) return "voter"
  return standbys.includes(options.replica) ? "standby" : "unlisted"
}

/** Returns the class versions that this replica's build can execute. */
export function supportedSchemaOf({ options }: ReplicaState): Schema {
  return { number: 0, versions: classVersionsOf(options.definitions) }
}

/**
 * Encodes this replica's periodic status report. Operators use it to check liveness and progress, and peers
 * use it to compare mode settings.
 */
export function encodeStatusReportForPeers(state: ReplicaState): Uint8Array {
  const { group, partition, replica } = state.options
  const { seq, chain } = state.logCursor
  const { epoch } = state.terms.roster
  return encodePeerReport({
    group,
    epoch,
    partition,
    replica,
    seq,
    chain,
    schema: supportedSchemaOf(state),
    onProbation: false, // this mode does not verify results
    setting: describeSharedModeOptions(state.rules),
    votersMin: VOTERS_MIN,
  })
}
