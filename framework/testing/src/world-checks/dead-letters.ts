import { InvalidArgument } from "@lockstep/core"
import type { DeadLetter } from "@lockstep/replication"
import type { SimulatedReplica } from "../cluster/replica.ts"
import type { World } from "../simulator/world.ts"
import type { Findings } from "./findings.ts"

const SEND_HINT =
  "Check the arguments of context.send(), and list the receiver's class in the option `classes`"

/**
 * Reports the messages that could not be sent, and the dead letters that the workload does not allow. `correct`
 * are the replicas whose state can be trusted. Does nothing unless the workload lists its allowed dead letters.
 */
export function checkDeadLetters(
  { workload: { allowedDeadLetters }, records }: World,
  correct: ReadonlyArray<SimulatedReplica>,
  findings: Findings,
): void {
  if (allowedDeadLetters === undefined) return
  const unsent = records.filter(
    ({ output }) => output && "threw" in output && output.threw === InvalidArgument.name,
  )
  findings.report(
    "every message can be sent",
    unsent.map(({ call }) => `${call.member} threw InvalidArgument. ${SEND_HINT}`),
  )
  const isAllowed = (letter: DeadLetter): boolean =>
    allowedDeadLetters.has(letter.code) || isCausedByCrashes(letter)
  const letters = deadLettersOf(correct)
  for (const { code } of letters.filter(isAllowed)) findings.excuse(`dead letter: ${code}`)
  const unexpected = letters.filter((letter) => !isAllowed(letter))
  findings.report("no compensation fails", unexpected.filter(isCompensation).map(describe))
  findings.report(
    "no message becomes a dead letter",
    unexpected.filter((one) => !isCompensation(one)).map(describe),
  )
}

export function deadLettersOf(correct: ReadonlyArray<SimulatedReplica>): ReadonlyArray<DeadLetter> {
  const views = correct.flatMap(({ protocol }) => protocol?.status.messaging?.() ?? [])
  const [latest] = views.toSorted((a, b) => b.position - a.position)
  return [...(latest?.outbox.deadLetters() ?? [])]
}

/** Whether a primary has given a message up, because the nemesis crashed its predecessors during the handler. */
export function isCausedByCrashes(letter: DeadLetter): boolean {
  return letter.code === "ReplicaEnded" && !isCompensation(letter)
}

function isCompensation({ delivery }: DeadLetter): boolean {
  return delivery.id.startsWith("undo/")
}

function describe({ delivery: { message }, code, detail }: DeadLetter): string {
  const { senderType, senderKey, type, key, member } = message
  const route = `${type}(${JSON.stringify(key)}).${member}, sent by ${senderType}(${JSON.stringify(senderKey)})`
  const remedy =
    code === InvalidArgument.name
      ? SEND_HINT
      : `If that is intended, add ${JSON.stringify(code)} to the option \`allowedDeadLetters\``
  return `${route}, failed with ${code}${detail === "" ? "" : ` (${detail})`}. ${remedy}`
}
