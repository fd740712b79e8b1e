// Message texts of the `OutcomeUnknown` errors that the primary-backup client raises.
export const NO_RECORD_OF_COMMAND_MESSAGE =
  "The primary that the command was sent to was replaced, and the new primary has no record of the command."
export const OUTCOME_UNKNOWN_ADVICE =
  "The command may or may not take effect. client.retry(error) returns its result, or executes it again if no primary has a record of it. Its external side effects may then happen twice, with the same `context.id`."
export const RETRY_SUPERSEDED_MESSAGE = "This call was superseded by another retry of the same command."
