import { LEGACY_FORM } from "@lockstep/core"
import type { ActorDefinition } from "../actor-class.ts"

/**
 * The options and limits that a class had under earlier execution rules, unless it set them itself. The rows are
 * ordered newest first, and `until` is the last version that had them.
 *
 * To change a default, add its old value to the first row. Without that, a killed group would replay its last entries
 * under the new default, and lose changes that callers have seen.
 */
const EARLIER_DEFAULTS: ReadonlyArray<{
  readonly until: number
  readonly options: Partial<ActorDefinition>
}> = [
  {
    until: 5,
    options: {
      onError: "keep",
      evictsKeys: true,
      isCreatedByRunsAndKeys: true,
      refusesPromises: false,
      transactionBytesMax: Infinity,
      siteRules: { guardsTemporal: true, comparesErrorCodes: true, checksRangeLimit: false },
    },
  },
  {
    until: 4,
    options: {
      form: LEGACY_FORM,
      archivesKeys: false,
      siteRules: { guardsTemporal: false, comparesErrorCodes: false, checksRangeLimit: false },
    },
  },
  { until: 3, options: { sentBytesMax: Infinity } },
  { until: 2, options: { idempotencyKeys: "shared", isCreatedByAnyCall: true } },
]

/** Returns a class with the defaults of a version of the execution rules. */
export function withDefaultsOf(version: number, definition: ActorDefinition): ActorDefinition {
  const defaults = EARLIER_DEFAULTS.filter(({ until }) => version <= until).map(({ options }) => options)
  return Object.assign({ ...definition }, ...defaults, definition.declared)
}
