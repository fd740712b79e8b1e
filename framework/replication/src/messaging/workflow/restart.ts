import { digest } from "@lockstep/core"
import { CHILD_NOTE } from "./history.ts"
import type { TransactionalOutbox } from "../../outbox/outbox.ts"
import { isOpen, type Run, type Runs } from "../../outbox/runs.ts"

/**
 * The reasons why a run cannot be restarted. An open or completed run would have its steps twice. A child would run
 * beside the one that its restarted parent starts. Earlier rules drop the arguments at a run's end.
 */
export const RESTART_OBSTACLES = [
  "open",
  "completed",
  "child",
  "no-input",
  "restarted",
  "no-workflow",
] as const
export type RestartObstacle = (typeof RESTART_OBSTACLES)[number]

/** Returns the token of the run that restarts this one. It is derived, so that a repeated request starts no second. */
export function successorOf(token: string): string {
  return digest(`restart ${token}`).slice(0, 20)
}

export function restartObstacleOf(
  run: Run,
  { runs, definitions }: { readonly runs: Pick<Runs, "get"> } & Pick<TransactionalOutbox, "definitions">,
): RestartObstacle | undefined {
  if (isOpen(run)) return "open"
  if (run.state === "completed") return "completed"
  if (run.history.endsWith(CHILD_NOTE)) return "child"
  if (run.args === "") return "no-input"
  if (runs.get(successorOf(run.token)) !== undefined) return "restarted"
  return definitions.get(run.type)?.members.get(run.member)?.workflow === undefined
    ? "no-workflow"
    : undefined
}
