import { GroupName } from "@lockstep/core"
import { type Connection, describeGroup } from "@lockstep/nats"
import { OutboxSurvey } from "./outbox-survey.ts"
import { changeOutbox, type CommittedOutbox, MessagingRefused, readOutboxes } from "./outbox.ts"

/** A running replica answers well within this time. */
const ANSWER_WAIT_MS = 10_000

/**
 * Lets all partitions of the groups accept the calls of workflows, and returns the groups that did not yet. Earlier
 * versions of Lockstep cannot run such a group, so pass only groups that are linked with one that has workflows.
 *
 * Rejects with MessagingRefused, before any change, unless each replica of those groups reports that it can read the
 * change. Otherwise rejects like `changeOutbox`.
 */
export async function enableWorkflows(
  connection: Connection,
  groups: ReadonlyArray<string>,
  deadlineMs?: number,
): Promise<ReadonlyArray<string>> {
  const found = groups.map(async (group) =>
    (await readOutboxes(connection, { group, deadlineMs })).every(acceptsWorkflows) ? [] : [group],
  )
  const lacking = (await Promise.all(found)).flat()
  for (const group of lacking) await checkSupport(connection, { group, capability: "Workflows", deadlineMs })
  for (const group of lacking)
    await changeOutbox(connection, {
      group,
      deadlineMs,
      change: (outbox) => (acceptsWorkflows(outbox) ? undefined : { _tag: "EnableWorkflows" }),
    })
  return lacking
}

/** Whether a partition accepts the calls of workflows. At least one of the reports is true. */
export function acceptsWorkflows({ reports }: CommittedOutbox): boolean {
  return reports.every((report) => report.acceptsWorkflows === true)
}

const PURPOSES = { Workflows: "accept the calls of workflows", Tags: "send to a group with placement tags" }

/** An earlier version of Lockstep would skip the change, and its state would then differ from that of the others. */
export async function checkSupport(
  connection: Connection,
  {
    group,
    capability,
    deadlineMs = Infinity,
  }: {
    readonly group: string
    readonly capability: keyof typeof PURPOSES
    readonly deadlineMs: number | undefined
  },
): Promise<void> {
  using survey = new OutboxSurvey(connection, await describeGroup(connection, GroupName(group)))
  await survey.until(
    () => (survey.supportFor(capability).silent.length === 0 ? true : undefined),
    performance.now() + Math.min(deadlineMs, ANSWER_WAIT_MS),
  )
  const { outdated, silent } = survey.supportFor(capability)
  const causes = [
    ...(outdated.length > 0 ? [`an earlier version of Lockstep runs on ${outdated.join(", ")}`] : []),
    ...(silent.length > 0 ? [`${silent.join(", ")} did not answer`] : []),
  ]
  if (causes.length > 0)
    throw new MessagingRefused(
      "earlier-release",
      `group ${group} can ${PURPOSES[capability]} only when all its replicas support them, but ${causes.join(", and ")}`,
    )
}
