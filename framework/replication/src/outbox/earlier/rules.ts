/** The points in which the versions of the execution rules differ for an outbox. */
export interface OutboxRules {
  /**
   * Whether the outbox limits the memory of each class's messages and runs, and merges repeated dead letters. If not,
   * it limits only the encoded size of messages, and a full backlog stops the whole partition.
   */
  readonly backlogDrains: boolean
  /** Whether the pause of a timer that renews itself counts from its due time, and not from its late execution. */
  readonly timersCatchUp: boolean
  /** Whether stored trace contexts have tracestate and baggage, and name their direct cause instead of the first call. */
  readonly tracesCauses: boolean
  /** Whether a backup's lease pauses the channels. */
  readonly hasPauseLeases: boolean
  /** Whether a message that a restored sender repeats keeps its id, and finds the run that it has started. */
  readonly hasStableIds: boolean
  /** Whether the retry of an unsent message fails as `Unlinked` if no group has its class. If not, it joins the inbox. */
  readonly buriesUnlinkedRetries: boolean
  /** Whether the open runs are reviewed after a deployment. */
  readonly reviewsRuns: boolean
  /** Whether a message can ask for a step's lost reply. */
  readonly hasProbes: boolean
  /** Whether a runner reports an effect's error with its mark and its exception. */
  readonly detailsEffectErrors: boolean
  /** Whether every replica reads the entries of `isNewInRules4`, such as bundles. */
  readonly readsRules4Entries: boolean
  /** Whether every class reads the wire form. If not, only those with the option `values` do. */
  readonly keepsValues: boolean
  /** Whether messages wait for the end of a quarantine, and a run repeats a call after a passing refusal. If not, both fail. */
  readonly outlastsRefusals: boolean
  /**
   * Whether a chain of messages that returns to a handler waits for the next entry. If not, it runs up to
   * `perEntry` hops.
   */
  readonly loopsYield: boolean
  /**
   * Whether timers, ended runs and the messages of one command follow `partitionBacklogBytes`. If not, only the
   * runs have a limit.
   */
  readonly boundsHeap: boolean
}

export function outboxRulesOf(semantics: number): OutboxRules {
  if (semantics <= 3) return RULES_3
  if (semantics === 4) return RULES_4
  return semantics === 5 ? RULES_5 : CURRENT_RULES
}

const RULES_3: OutboxRules = {
  backlogDrains: false,
  timersCatchUp: false,
  tracesCauses: false,
  hasPauseLeases: false,
  hasStableIds: false,
  buriesUnlinkedRetries: false,
  reviewsRuns: false,
  hasProbes: false,
  detailsEffectErrors: false,
  readsRules4Entries: false,
  outlastsRefusals: false,
  keepsValues: false,
  loopsYield: false,
  boundsHeap: false,
}

const RULES_4: OutboxRules = {
  backlogDrains: true,
  timersCatchUp: true,
  tracesCauses: true,
  hasPauseLeases: true,
  hasStableIds: true,
  buriesUnlinkedRetries: true,
  reviewsRuns: true,
  hasProbes: true,
  detailsEffectErrors: true,
  readsRules4Entries: true,
  outlastsRefusals: false,
  keepsValues: false,
  loopsYield: false,
  boundsHeap: false,
}

const RULES_5: OutboxRules = { ...RULES_4, keepsValues: true, outlastsRefusals: true }

const CURRENT_RULES: OutboxRules = { ...RULES_5, loopsYield: true, boundsHeap: true }
