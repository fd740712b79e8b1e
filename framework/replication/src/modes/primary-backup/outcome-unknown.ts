// Message texts of the `OutcomeUnknown` errors that the primary-backup client raises.
export const NO_RECORD_OF_COMMAND_MESSAGE =
  "The primary that the command was sent to was replaced, and the new primary has no record of the command."
export const OUTCOME_UNKNOWN_ADVICE =
  "The command may or may not take effect. Call client.retry(error) to get the result. If the primary has no record of the command, the retry executes the command again. External side effects may then happen twice, with the same `context.id`."
export const SUPERSEDED_BY_NEWER_RETRY_MESSAGE =
  "client.retry() was called again for the same command. Await that newer call for the result."
