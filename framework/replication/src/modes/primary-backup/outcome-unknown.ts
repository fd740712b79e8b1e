// Message texts of the `OutcomeUnknown` errors that the primary-backup client raises.
export const UNRECORDED_DETAIL =
  "The primary that the command was sent to was replaced, and the new primary has no record of the command."
export const OUTCOME_UNKNOWN_ADVICE =
  "The command may or may not take effect. client.retry(error) returns its result, or executes it again if no primary has a record of it. Its external side effects may then happen twice, with the same `context.id`."
export const SUPERSEDED_DETAIL = "This call was superseded by another retry of the same command."
