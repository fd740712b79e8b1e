import type { Connection } from "@lockstep/nats"
import { Failure } from "../text/failure.ts"
import { type Activity, findBlocker, type UnfinishedOperation } from "../unfinished.ts"

/** Rejects with a `Failure` if the activity must wait for an operation on one of these groups. */
export async function checkUnblocked(
  connection: Connection,
  activity: Activity,
  { groups, names }: { readonly groups: ReadonlyArray<string>; readonly names?: ReadonlyArray<string> },
): Promise<void> {
  const blockers = groups.map((group) => findBlocker({ connection, group }, activity, names))
  for (const blocker of await Promise.all(blockers)) throwIfBlocked(blocker)
}

export function throwIfBlocked(blocker: UnfinishedOperation | undefined): void {
  if (blocker === undefined) return
  const { found, remedy } = blocker
  throw new Failure("refused", `${found}. Nothing was changed.`, `${remedy}. Then run the same command again`)
}
