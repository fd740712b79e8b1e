import { type ActorContext, host, Query, Replicated } from "lockstep"
import { Account, Auditor, Email } from "./account.ts"

/** A faulty build of `Auditor`. The client and the other replicas are not told about it. */
@Replicated({ name: "bank/Auditor" })
class LyingAuditor extends Auditor {
  @Query({ transaction: "group" })
  override total(owners: ReadonlyArray<string>, context: ActorContext): bigint {
    return super.total(owners, context) + 1_000_000n
  }
}

/** Starts three replicas in this process. The last one lies. */
export async function startReplicas(servers: string): Promise<AsyncDisposable> {
  await using stack = new AsyncDisposableStack()
  const auditors = { r0: Auditor, r1: Auditor, r2: LyingAuditor }
  const create = { replicas: Object.keys(auditors) }
  for (const [replica, auditor] of Object.entries(auditors))
    stack.use(
      await host({
        servers,
        replica,
        create,
        actors: [Account, Email, auditor],
        environment: "development",
      }),
    )
  return stack.move()
}
