import { encodePeerReport, type Schema } from "@lockstep/core"
import type { ReplicaRole } from "../../protocol/status.ts"
import type { TermStatus } from "../../protocol/term.ts"
import type { Backup } from "./backup.ts"
import type { ReplicaState } from "./replica-state.ts"
import { Primary } from "./primary.ts"
import { termReport } from "./term-report.ts"
import { VOTERS_MIN } from "./terms.ts"
import { settingOf } from "./setting.ts"

/** What the log says of the current primary, and what this replica has to do with it. */
export function termStatus(state: ReplicaState, role: Primary | Backup): TermStatus {
  const isPrimary = role instanceof Primary
  return {
    ...termReport(state),
    isPrimary: isPrimary,
    mayLeave: isPrimary ? !role.hasSuccessor && role.isIdle : !state.terms.isInSync(state.life),
    executing: isPrimary ? role.executing : 0,
    leased: isPrimary && role.leased,
    committed: state.ledger.committed,
    lag: isPrimary ? role.lag : new Map(),
    truncated: state.truncated,
    degradedCommands: state.degradedCommands,
    failovers: state.failovers,
    margin: isPrimary ? role.margin : undefined,
  }
}

/** What the roster makes of this replica. */
export function standingOf({ terms, options }: ReplicaState): ReplicaRole {
  const { voters, standbys } = terms.roster
  if (voters.includes(options.replica)) return "voter"
  return standbys.includes(options.replica) ? "standby" : "unlisted"
}

/** What this replica could execute. */
export function schemaOf({ options }: ReplicaState): Schema {
  const versions = new Map([...options.definitions].map(([type, { version }]) => [type, version]))
  return { number: 0, versions }
}

/** For operators, who ask who is up and how far; and for peers, which must go by the same setting. */
export function peerReport(state: ReplicaState): Uint8Array {
  const { group, partition, replica } = state.options
  const { seq, chain } = state.past
  const { epoch } = state.terms.roster
  return encodePeerReport({
    group,
    epoch,
    partition,
    replica,
    seq,
    chain,
    schema: schemaOf(state),
    onProbation: false, // nobody checks what it computes
    setting: settingOf(state.rules),
    votersMin: VOTERS_MIN,
  })
}
