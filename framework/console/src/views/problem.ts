import { describeFailure, emptyState, link, live } from "../components.ts"
import type { View } from "../layout.ts"
import { NotFound } from "../sources.ts"

/** Explains why a view cannot be shown. */
export function problemView(cause: unknown): View {
  if (cause instanceof NotFound)
    return {
      section: undefined,
      title: "Not found",
      body: emptyState("search", cause.message, link("/", "Go to the overview")),
    }
  return {
    section: undefined,
    title: "Not available",
    body: live("problem", emptyState("warning", "The console cannot read this now", describeFailure(cause))),
  }
}
