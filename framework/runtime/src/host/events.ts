import type { Partition } from "@lockstep/core"
import type { HaltReport, OverwrittenValue, ReplicaEvent, ReplicaRole } from "@lockstep/replication"
import { type PrimaryEvent, type TermBegunEvent, withFormerNames } from "./former-names.ts"

/** Something that an operator should read. */
export type HostEvent =
  | {
      readonly event: "attached"
      readonly partition: number
      readonly firstSeq: number
      readonly lastSeq: number
    }
  | {
      readonly event: "caught-up"
      readonly partition: number
      readonly seq: number
      readonly executed: number
    }
  /** The log cannot be reached; the replica waits for it. */
  | { readonly event: "log-away"; readonly partition: number; readonly detail: string }
  /** The log takes nothing from this replica, as it will take nothing from callers: `detail` is the servers' reason. Told once until it takes something again. */
  | { readonly event: "log-refuses"; readonly partition: number; readonly detail: string }
  | ({ readonly event: "halted"; readonly partition: number } & HaltReport)
  /** It begins at a checkpoint of its own, instead of at the first entry. */
  | { readonly event: "restored"; readonly partition: number; readonly seq: number; readonly actors: number }
  /** The log began after what it had executed: it has fetched a checkpoint of its peers, and begins with that. */
  | { readonly event: "installed"; readonly partition: number; readonly seq: number; readonly actors: number }
  /** The group has another roster from here on: from now on this replica votes, stands by, or is not named. */
  | {
      readonly event: "membership"
      readonly partition: number
      readonly epoch: number
      readonly role: ReplicaRole
      readonly voters: ReadonlyArray<string>
      readonly standbys: ReadonlyArray<string>
    }
  /** Another build executes everything after this entry: `differences` says in words what is new in it. */
  | {
      readonly event: "build"
      readonly partition: number
      readonly build: string
      readonly since: number
      readonly differences: ReadonlyArray<string>
    }
  /** The log says that another build executes what follows: this one executes nothing, and says why. */
  | { readonly event: "waits"; readonly partition: number; readonly detail: string }
  /** Who is the primary, and what that means, is another from here on. */
  | ({ readonly event: "reign"; readonly partition: number } & TermBegunEvent)
  /** What the primary alone says of its term. */
  | ({ readonly partition: number } & PrimaryEvent)
  /** The disk refuses what is to be written to the journal. It is tried again and again, and nothing is acknowledged meanwhile. */
  | { readonly event: "journal-failed"; readonly partition: number; readonly error: string }
  /** The end of the journal, so many bytes behind this position, was torn or rotten, and is gone. After a power failure that is nothing unusual. */
  | {
      readonly event: "journal-cut"
      readonly partition: number
      readonly position: number
      readonly bytes: number
    }
  /** Its disk is new or damaged: it is not ready until it has recovered. `detail` names the override. */
  | { readonly event: "disk-lost"; readonly partition: number; readonly detail: string }
  /** It has recovered from its peers; with `acceptsDataLoss`, perhaps not from all that it needed. */
  | { readonly event: "recovered"; readonly partition: number; readonly acceptsDataLoss: boolean }
  | { readonly event: "truncation-failed"; readonly partition: number; readonly error: string }
  /** Three quarters of the log's room are used, and nobody truncates it, or nothing may go yet; `"log-full"`: calls are refused, or will be in a moment. */
  | {
      readonly event: "log-filling" | "log-full"
      readonly partition: number
      readonly bytes: number
      readonly bytesMax: number
    }
  /** This server's copy of the log lacks entries. As the leader it gives replicas a log with holes. */
  | {
      readonly event: "log-damaged"
      readonly partition: number
      readonly server: string
      readonly missing: number
      readonly isLeader: boolean
    }
  /** The log, as its server shows it, is not what it was: it attaches through another server, where there is one. */
  | ({ readonly event: "log-suspect"; readonly partition: number } & HaltReport)
  /**
   * f+1 others contradict it, or go on where it cannot, or its disk is damaged: it forgets what it knows (`evidence` is a copy), and
   * begins anew, on probation.
   */
  | ({ readonly event: "rejoining"; readonly partition: number; readonly evidence?: string } & HaltReport)
  /** f+1 others attest what it computes, on probation: it votes again. */
  | { readonly event: "trusted"; readonly partition: number }
  /** Its checkpoint is of another log than the one that is there now: it is in this file, and the replica begins without it. */
  | { readonly event: "put-aside"; readonly partition: number; readonly file: string }
  /** Its checkpoint is damaged, and forgotten: it begins at the first entry. */
  | { readonly event: "checkpoint-damaged"; readonly partition: number; readonly error: string }
  /** A checkpoint could not be kept; it is tried again with the next one. */
  | { readonly event: "checkpoint-failed"; readonly partition: number; readonly error: string }
  /** Two replicas have assigned to one field without having seen each other's value: this one's is gone. */
  | ({ readonly event: "overwritten"; readonly partition: number } & OverwrittenValue)
  /** The clock of a replica is ahead of this one's by more than its classes allow. */
  | {
      readonly event: "clock-ahead"
      readonly partition: number
      readonly replica: string
      readonly aheadMs: number
    }
  | { readonly event: "actor-threw"; readonly target: string; readonly seq: number; readonly error: string }
  /** The servers refuse what this replica says, or wants to hear: its user is that of another replica, or lacks a permission, or a message exceeds `max_payload`. */
  | { readonly event: "forbidden"; readonly detail: string }
  /** The group was there, with a setting that is another than `create` says, and that stays. */
  | { readonly event: "group-differs"; readonly detail: string }
  /** The mode of the classes promises less than whoever chose it may have meant. Told once, at the start. */
  | { readonly event: "mode-warning"; readonly detail: string }
  /** The build digest does not cover some code, such as an import that cannot be resolved. Emitted at start. */
  | { readonly event: "build-warning"; readonly detail: string }
  | { readonly event: "failed"; readonly partition: number; readonly error: string }

/** What a protocol tells operators, as a host tells it. */
export function eventOf(event: ReplicaEvent, partition: Partition): HostEvent {
  switch (event.event) {
    case "term":
      return { ...withFormerNames(event), event: "reign", partition }
    case "in-sync":
    case "serves":
      return { partition, epoch: event.term, ...event }
    case "build":
      return { ...event, partition, build: event.build.slice(0, 8) }
    case "actor-threw":
      return { ...event, error: textOf(event.error) }
    case "membership":
    case "waits":
    case "overwritten":
    case "clock-ahead":
      return { ...event, partition }
  }
}

/** Causes of causes that are told. */
const CAUSES_MAX = 5

/**
 * With its causes: "fetch failed" alone says nothing. (Not all that it holds: that may be large, or secret.) What an actor threw may be anything, also
 * something that cannot be shown.
 */
function textOf(error: unknown, causes = CAUSES_MAX): string {
  try {
    if (!(error instanceof Error)) return String(error)
    const text = String(error.stack ?? error.message)
    return error.cause === undefined || causes === 0
      ? text
      : `${text}\n[cause]: ${textOf(error.cause, causes - 1)}`
  } catch {
    return "a value that has no text"
  }
}
