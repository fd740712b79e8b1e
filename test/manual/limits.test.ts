import { runInNewContext } from "node:vm"
import { expect, it } from "vitest"
import { Source } from "../source.ts"

/**
 * The constants behind the figures of each row, in order, by the start of the row's first cell. A comma
 * separates modules.
 */
const CONSTANTS: Readonly<Record<string, string>> = {
  "an actor's key": "core/batch ACTOR_KEY_LENGTH_MAX",
  "a call's arguments": "replication/protocol/limits batchBytesMax",
  "a result": "actor/outcome RESULT_BYTES_MAX",
  "the nesting of an argument": "core/canonical/format NESTING_DEPTH_MAX",
  "the wait for a result": "replication/protocol/limits deadlineMs",
  "a client's open calls": "replication/protocol/limits commandsMax bytesMax",
  "a call's CPU time": "runtime/watchdog/watchdog CPU_MS_MAX",
  "a call's memory": "runtime/watchdog/usage-meter GROWTH_BYTES_MAX",
  "the failovers that one long call causes": "",
  "the time of a primary's batch": "actor/executor-job BATCH_WORK_MS_MAX",
  "an actor's ordinary fields": "runtime/host/large-actors LARGE_ACTOR_BYTES",
  "a table's key": "core/table/key KEY_BYTES_MAX",
  "a table's value": "core/canonical/table VALUE_BYTES_MAX",
  "the writes of one call": "actor/actor-pages CALL_BYTES_MAX",
  "the pages that one call alters": "actor/actor-pages CALL_PAGES_MAX",
  "a whole table": "core/canonical/table PAGE_COUNT_MAX",
  "the calls of one transaction": "actor/transaction CALLS_MAX DEPTH_MAX",
  "the ordinary fields of the actors that it changes": "actor/actor-class transactionBytesMax",
  "the values that it copies": "actor/transaction COPIED_VALUES_MAX",
  "an idempotency key": "actor/idempotency KEY_LENGTH_MAX",
  "the time for which it is kept": "actor/idempotency-cache DEFAULT_PERIOD_MS",
  "a stored result": "actor/idempotency-cache ANSWER_BYTES_MAX",
  "an actor's stored keys": "actor/idempotency-cache onDisk",
  "the same, with erasure coding": "actor/idempotency-cache inMemory",
  "a message's arguments": "actor/messaging MESSAGE_BYTES_MAX",
  "all messages and events of one command": "actor/actor-class sentBytesMax",
  "the memory of one command's messages":
    "replication/outbox/settings partitionBacklogBytes, replication/outbox/outbox-room COMMAND_BYTES_MIN",
  "the period of a recurring timer": "actor/send-options PERIOD_MS_MIN",
  "a chain of messages": "replication/outbox/settings hops",
  "a class's timers": "replication/outbox/settings perEntry",
  "the actors, pages, messages and events of one log entry":
    "replication/modes/state-machine/entry-budget ENTRY_BYTES_MAX",
  "a class's backlog": "replication/outbox/settings classBacklogBytes",
  "a partition's timers": "replication/outbox/settings partitionBacklogBytes",
  "the backlog of all classes": "replication/outbox/settings partitionBacklogBytes",
  "a channel's unacknowledged batches": "replication/outbox/settings windowBatches",
  "a class's kept events": "replication/outbox/settings eventRetentionMs eventBytes",
  "a step's arguments or result": "actor/messaging MESSAGE_BYTES_MAX",
  "a run's history": "actor/workflow/workflow-execution HISTORY_STEPS_MAX HISTORY_BYTES_MAX",
  "an effect": "actor/workflow/step-factory attempts timeout",
  "running effects": "replication/messaging/workflow/effect-scheduler RUNNING_MAX",
  "a partition's open runs": "replication/outbox/settings partitionBacklogBytes",
  "a partition's ended runs": "replication/outbox/runs RETENTION_MS RETAINED_BYTES_MIN RETAINED_BYTES_MAX",
  "a body": "gateway/limits bodyBytesMax",
  "the nesting of a request": "gateway/limits depthMax",
  "a caller's requests": "gateway/limits requestsPerSecond",
  "a caller's event streams": "gateway/limits streamsMax",
  "the same two for each `user`": "gateway/limits userRequestsPerSecond userStreamsMax",
  "the background verification": "runtime/host/scrubbing SCRUB_BYTES_PER_SECOND SCRUB_REST_MS",
  "the free space that a download leaves": "runtime/storage/volume RESERVED_BYTES_MAX",
  "`faults`": "core/quorum FAULTS_MAX",
  "the partitions of a group": "core/partition PARTITIONS_MAX",
  "the replicas of one partition": "core/roster ROSTER_REPLICAS_MAX",
  "the replicas of a manifest": "cli/manifest/workers REPLICAS_MAX",
  "the classes of a group": "core/schema SCHEMA_ACTOR_TYPES_MAX",
  "the earlier rosters": "nats/log/roster-metadata EARLIER_ROSTERS_MAX",
  "an imported actor's fields": "actor/operator-call OPERATOR_STATE_BYTES_MAX",
}

const UNITS: Readonly<Record<string, number>> = {
  KiB: 2 ** 10,
  MiB: 2 ** 20,
  GiB: 2 ** 30,
  s: 1000,
  hours: 3_600_000,
  days: 86_400_000,
}

it("every figure in the tables of docs/reference/limits.md equals its constant", () => {
  const rows = new Source("docs/reference/limits.md").lines
    .filter((line) => /^\| (?!What|-)/.test(line))
    .map((line) => line.split("|").map((cell) => cell.trim()))
  const stated = rows.map(([, what = "", limit = ""]) => [
    Object.keys(CONSTANTS).find((start) => what.startsWith(start)) ?? what,
    figuresIn(limit),
  ])
  expect(stated).toEqual(
    Object.entries(CONSTANTS).map(([what, where]) => [
      what,
      where.split(", ").filter(Boolean).flatMap(valuesAt),
    ]),
  )
})

/** Returns the numbers of a text, in bytes and milliseconds. */
function figuresIn(text: string): ReadonlyArray<number> {
  return Array.from(
    text.matchAll(/(\d[\d,]*) ?(\w*)/g),
    ([, digits = "", unit = ""]) => Number(digits.replaceAll(",", "")) * (UNITS[unit] ?? 1),
  )
}

/** Reads constants from their source, because most are private to their module. */
function valuesAt(where: string): ReadonlyArray<unknown> {
  const [module = "", ...names] = where.split(" ")
  const { text } = new Source(
    `${module.startsWith("gateway/") ? "services" : "framework"}/${module.replace("/", "/src/")}.ts`,
  )
  return names.map((name) => {
    const [, product = ""] = new RegExp(`\\b${name}(?::| =) (\\d[\\w *]*)`).exec(text) ?? []
    return runInNewContext(product, { MIB: UNITS["MiB"] })
  })
}
