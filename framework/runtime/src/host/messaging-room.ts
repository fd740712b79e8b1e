import { type ActorClass, defineActor, DefinitionError } from "@lockstep/actor"
import type { Connection, GroupDescriptor } from "@lockstep/nats"
import { MESSAGING_ENTRY_BYTES_MIN } from "@lockstep/replication"

/** Throws DefinitionError if a class uses messaging, and the log or the server is too small for a batch of messages. */
export function checkRoomForMessages(
  actors: ReadonlyArray<ActorClass>,
  { group, entryBytesMax }: GroupDescriptor,
  { payloadBytesMax }: Pick<Connection, "payloadBytesMax">,
): void {
  const actorClass = actors.find((one) => defineActor(one).messaging)?.name
  if (actorClass === undefined) return
  const needs = `\`messaging: true\` needs room for ${MESSAGING_ENTRY_BYTES_MIN} bytes`
  if (payloadBytesMax < MESSAGING_ENTRY_BYTES_MIN)
    throw new DefinitionError({
      actorClass,
      problem: `${needs} in one NATS message, but the server's max_payload is ${payloadBytesMax}`,
      remedy: "Set max_payload to 256KB or more on every NATS server. Its default is 1MB",
    })
  if (entryBytesMax < MESSAGING_ENTRY_BYTES_MIN)
    throw new DefinitionError({
      actorClass,
      problem: `${needs} in one log entry, but the logs of group ${group} allow ${entryBytesMax}`,
      remedy: `Set log.maxEntryBytes to ${MESSAGING_ENTRY_BYTES_MIN} or more in the manifest and run \`lockstep apply\`, or pass it to createGroup()`,
    })
}
