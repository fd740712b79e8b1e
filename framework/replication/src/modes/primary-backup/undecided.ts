// Message texts of the `OutcomeUnknown` errors that the primary-backup client raises.
export const UNRECORDED =
  "The primary that the command was sent to was replaced, and the new primary has no record of the command."
export const ADVICE =
  "The command may or may not take effect. `retry(error)` returns its result, or executes it again if no primary has a record of it. Its external side effects may then happen twice, with the same `context.id`."
export const TOO_LATE = "The primary did not reply before the deadline."
export const ASKED_AGAIN = "This call was superseded by another retry of the same command."
