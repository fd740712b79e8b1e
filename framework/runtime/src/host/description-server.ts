import { type GroupName, type ReplicaId } from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import {
  DESCRIPTION,
  DESCRIPTION_UNCHANGED,
  descriptionDigestOf,
  OPERATOR_DESCRIPTION,
} from "../control/questions.ts"
import { serve } from "../control/serve.ts"
import { RateLimiter } from "../timing/rate-limiter.ts"
import type { GroupHostOptions } from "./group-plan.ts"

const DESCRIPTIONS_PER_SECOND = 100

/**
 * Replies to requests for the description of this replica's classes, until the connection closes. The
 * description is built at the first request, so a group without such readers pays nothing for it.
 */
export function serveDescription(
  connection: Connection,
  { group, replica }: { readonly group: GroupName; readonly replica: ReplicaId },
  { actors, elsewhere }: Pick<GroupHostOptions, "actors" | "elsewhere">,
): void {
  const rate = new RateLimiter(DESCRIPTIONS_PER_SECOND)
  let described: Promise<{ readonly bytes: Buffer; readonly digest: string }> | undefined
  const describe = async (): NonNullable<typeof described> => {
    const bytes = (await import("../description/description.ts")).encodeDescription(actors, elsewhere)
    return { bytes, digest: descriptionDigestOf(bytes) }
  }
  const answer = async ({ known }: { readonly known: string }): Promise<Uint8Array | undefined> => {
    // A failure to describe must not stop the replica. The reader reports that no description came.
    const own = await (described ??= describe()).catch(() => (described = undefined))
    if (known === own?.digest) return DESCRIPTION_UNCHANGED
    return own === undefined || connection.isCongested || !rate.take() ? undefined : own.bytes
  }
  for (const question of [DESCRIPTION, OPERATOR_DESCRIPTION])
    serve(question, { connection, group, replica }, answer)
}
