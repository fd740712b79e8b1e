import {
  type ActorContext,
  Command,
  decodeActorFromRow,
  defineActor,
  isDeletedRow,
  Query,
  Replicated,
} from "@lockstep/actor"
import { primaryBackup, type DeadLetter } from "@lockstep/replication"
import { decode } from "@lockstep/core"
import type { CallRecord } from "../../cluster/caller.ts"
import type { Workload } from "../../workloads/workload.ts"
import type { HistoryNode } from "./history-recorder.ts"
import { executedCommandsOfJournalRecord } from "./replay.ts"

/** Sends letters to itself and to others, sets and cancels a timer, and can be deleted. */
@Replicated({
  name: "simulation/Office",
  version: 1,
  mode: primaryBackup({ replication: "synchronous" }),
  messaging: true,
})
class Office {
  letters: Array<string> = []
  /** The token of the timer that may ring. */
  alarm: number | null = null
  strayAlarms = 0

  @Command()
  post(to: string, token: number, context: ActorContext): void {
    for (const letter of lettersOf(context.key, token)) context.send(Office, to).receive(letter)
  }

  @Command()
  receive(letter: string): void {
    this.letters.push(letter)
  }

  @Command()
  setAlarm(token: number, afterMs: number, context: ActorContext): void {
    this.alarm = token
    // By chance alone, a cancellation is hardly ever due in the same step as the alarm.
    if (token % 8 === 0) this.cancelSoon(afterMs, context)
    context.send(Office, context.key, { after: afterMs, name: "alarm" }).ring(token)
  }

  /** Cancels the alarm in a handler, which may share its execution with the alarm's. */
  @Command()
  cancelSoon(afterMs: number, context: ActorContext): void {
    context.send(Office, context.key, { after: afterMs }).cancel()
  }

  @Command()
  cancel(context: ActorContext): void {
    this.alarm = null
    context.cancel("alarm")
  }

  @Command()
  ring(token: number): void {
    if (this.alarm !== token) this.strayAlarms++
    this.alarm = null
  }

  @Command()
  close(context: ActorContext): void {
    context.delete()
  }

  @Query()
  count(): number {
    return this.letters.length
  }
}

function lettersOf(from: string, token: unknown): ReadonlyArray<string> {
  return [0, 1].map((part) => `${from} ${String(token)}.${part}`)
}

const KEYS = ["a", "b", "c"]
const DELAYS_MS = [0, 1, 100, 100, 1000]

/** The workload for messages, timers and deletion within one partition. */
export const MAIL_WORKLOAD: Workload = {
  name: "mail",
  actorClass: Office,
  determinism: "guarded",
  checkHistory: undefined,
  unmodelled: new Set(),
  invariants: new Map([
    ["a cancelled or replaced timer never fires", (actor) => Reflect.get(actor, "strayAlarms") === 0],
  ]),
  next(random) {
    const [key, dice] = [random.pick(KEYS), random.real()]
    if (dice < 0.35) return { member: "post", key, args: [random.pick(KEYS), random.bits()] }
    if (dice < 0.6) return { member: "setAlarm", key, args: [random.bits(), random.pick(DELAYS_MS)] }
    if (dice < 0.7) return { member: "cancelSoon", key, args: [random.pick(DELAYS_MS)] }
    return { member: dice < 0.78 ? "cancel" : dice < 0.85 ? "close" : "count", key, args: [] }
  },
}

/** Checks that each letter of a history has arrived once and in order, and that no alarm is left, except `buried`. */
export function checkMail(
  history: ReadonlyArray<Pick<HistoryNode, "record">>,
  records: ReadonlyArray<CallRecord>,
  buried: ReadonlyArray<DeadLetter>,
): ReadonlyArray<string> {
  const lost = new Set<unknown>(buried.flatMap(({ delivery }) => decode(delivery.message.args)))
  const calls = new Map(records.map(({ id, call }) => [id, call]))
  const [posted, received] = [new Map<string, string>(), new Map<string, string>()]
  const offices = new Map<string, Office>()
  for (const { record } of history) {
    for (const { id } of executedCommandsOfJournalRecord(record)) {
      const { member, key = "", args = [] } = calls.get(id) ?? {}
      if (member === "post")
        for (const letter of lettersOf(key, args[1]))
          if (!lost.has(letter)) note(posted, letter, String(args[0]))
    }
    for (const { key, bytes } of record.rows.filter(({ type }) => type === DEFINITION.type)) {
      const office = isDeletedRow(bytes)
        ? new Office()
        : (decodeActorFromRow(DEFINITION, bytes).actor as Office) // a row of this class
      for (const letter of office.letters.slice(offices.get(key)?.letters.length)) note(received, letter, key)
      offices.set(key, office)
    }
  }
  const routes = [...new Set([...posted.keys(), ...received.keys()])]
  return [
    ...routes
      .filter((route) => posted.get(route) !== received.get(route))
      .map(
        (route) =>
          `${route}: posted [${posted.get(route) ?? ""}], but received [${received.get(route) ?? ""}]`,
      ),
    ...[...offices]
      .filter(([, { alarm }]) => alarm !== null && !lost.has(alarm))
      .map(([key]) => `the alarm of ${key} never rang`),
  ]
}

const DEFINITION = defineActor(Office)

/** Adds a letter to the list of its route. */
function note(routes: Map<string, string>, letter: string, to: string): void {
  const [from, token] = letter.split(" ")
  const route = `${from} to ${to}`
  routes.set(route, `${routes.get(route) ?? ""} ${token}`)
}
