import { callerOf, type ClientId, type GroupName, type Partition, type ReplicaId } from "@lockstep/core"

/**
 * Subject for one replica's votes and replies to a client. NATS permissions let each replica publish only
 * under its own name, which authenticates the sender.
 */
export function voteSubject(group: GroupName, replica: ReplicaId, client: ClientId): string {
  return formatVoteSubject(group, replica, client)
}

/** Wildcard subject for the votes and replies of all replicas to a client. */
export function allVotesSubject(group: GroupName, client: ClientId): string {
  return formatVoteSubject(group, "*", client)
}

/**
 * In a signed group, the caller's name is a separate subject token, so permissions can keep other callers
 * from subscribing. These subjects use the prefix `answer` instead of `vote`, because permission to subscribe
 * to a final `*` also allows `>`.
 */
function formatVoteSubject(group: GroupName, replica: string, client: ClientId): string {
  const caller = callerOf(client)
  return caller === undefined
    ? `vote.${group}.${replica}.${client}`
    : `answer.${group}.${replica}.${caller}.${client}`
}

/** Returns the name of the replica that sent a message on a vote subject. */
export function voteSenderOf(subject: string): string {
  return token(subject, 2)
}

/** Subject for clients' requests to one replica of a partition. */
export function clientRequestSubject(group: GroupName, partition: Partition, replica: ReplicaId): string {
  return `ask.${group}.${partition}.${replica}`
}

/**
 * Subject for clients' requests for a replica's contract. It has the same form as
 * {@link clientRequestSubject}, so the NATS permissions of every release allow it.
 */
export function contractSubject(group: GroupName, replica: ReplicaId): string {
  return `ask.${group}.contract.${replica}`
}

/**
 * Subject on which clients request the group descriptor from any replica. Replicas reply on the client's vote
 * subject.
 */
export function groupLookupSubject(group: GroupName): string {
  return `ask.${group}`
}

/**
 * Subject for a replica's messages to all its peers, or only to `to`. NATS permissions let each replica
 * publish only under its own name.
 */
export function peerSubject(
  group: GroupName,
  partition: Partition,
  replica: ReplicaId,
  to?: ReplicaId,
): string {
  return to === undefined
    ? `peer.${group}.${partition}.${replica}`
    : directPeerSubject(group, partition, replica, to)
}

/** Wildcard subject for the broadcasts of all replicas of a partition. */
export function allPeersSubject(group: GroupName, partition: Partition): string {
  return `peer.${group}.${partition}.*`
}

/** Subject for messages from one replica to a single peer. */
export function directPeerSubject(group: GroupName, partition: Partition, from: string, to: string): string {
  return `peer.${group}.${partition}.${from}.${to}`
}

/**
 * Subject for hand-over requests to the replicas of a partition. NATS permissions let only operators publish
 * on it.
 */
export function handOverSubject(group: GroupName, partition: Partition): string {
  return `operator.${group}.${partition}`
}

/**
 * Subject on which a replica reports the current primary to operators. NATS permissions let each replica
 * publish only under its own name.
 */
export function primaryViewSubject(group: GroupName, partition: Partition, replica: string): string {
  return `reign.${group}.${partition}.${replica}`
}

/**
 * Subject on which a client that saw a dissent asks all replicas of a partition for trace data about the
 * unsampled calls involved.
 */
export function dissentNoticeSubject(group: GroupName, partition: Partition): string {
  return `dissent.${group}.${partition}`
}

/** Subject for checkpoint transfer messages from one replica to another. */
export function transferSubject(group: GroupName, partition: Partition, to: string, from: string): string {
  return `transfer.${group}.${partition}.${to}.${from}`
}

/** Returns the name of the replica that sent a message on a transfer subject. */
export function transferSenderOf(subject: string): string {
  return token(subject, 4)
}

/** Returns the name of the replica that sent a message on a peer subject or a primary view subject. */
export function peerSenderOf(subject: string): string {
  return token(subject, 3)
}

/**
 * Returns the subject token at a zero-based index, or an empty string if there is none. Four times faster
 * than `split()`.
 */
function token(subject: string, index: number): string {
  let start = 0
  for (let left = index; left > 0; left--) {
    const dot = subject.indexOf(".", start)
    if (dot === -1) return ""
    start = dot + 1
  }
  const end = subject.indexOf(".", start)
  return end === -1 ? subject.slice(start) : subject.slice(start, end)
}
