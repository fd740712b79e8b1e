import { type Connection, parseLogIdentity, streamReportRequestOf } from "@lockstep/nats"
import * as z from "zod"

const StreamSchema = z.object({
  config: z.object({ metadata: z.record(z.string(), z.string()).optional() }).optional(),
  state: z.object({ last_seq: z.number() }),
})

const MetadataGroupSchema = z.object({
  leader: z.string().optional(),
  peer: z.string().default(""),
  cluster_size: z.number().optional(),
  replicas: z
    .array(
      z.object({
        name: z.string(),
        peer: z.string(),
        offline: z.boolean().default(false),
        active: z.number(),
      }),
    )
    .default([]),
})

const ServerReplySchema = z.object({
  server: z.object({
    name: z.string(),
    ver: z.string(),
    cluster: z.string().optional(),
    tags: z.array(z.string()).optional(),
    time: z.string().transform(Date.parse),
    metadata: z.record(z.string(), z.string()).optional(),
  }),
  data: z.object({
    /** Whether JetStream is off. The other fields then mean nothing. */
    disabled: z.boolean().default(false),
    streams: z.number().default(0),
    storage: z.number().default(0),
    reserved_storage: z.number().default(0),
    meta_cluster: MetadataGroupSchema.optional(),
    config: z.object({ max_storage: z.number(), sync_always: z.boolean().default(false) }),
    account_details: z.array(z.object({ stream_detail: z.array(StreamSchema).default([]) })).default([]),
  }),
})

/** A NATS server's report on its settings, streams and cluster. */
export type ServerReply = z.output<typeof ServerReplySchema>

/** The servers' JetStream report, which the rendered configuration makes available to the operator. */
const SUBJECT = "lockstep.settings"
const DETAILS = {
  settings: () => ({}),
  storage: ({ jetStreamDomain: domain }: Connection) => ({ domain }),
  streams: streamReportRequestOf,
}
const RESEND_INTERVAL_MS = 400

/**
 * Asks all servers for their reports, again and again until disposed. A single request is not enough: a reply
 * is lost if its server does not yet know this client's subscription. No reply arrives if the cluster does not
 * offer the reports to this user.
 */
export function pollServers(
  connection: Connection,
  details: keyof typeof DETAILS,
  onReply: (reply: ServerReply) => void,
): Disposable {
  const inbox = connection.inbox()
  const unsubscribe = connection.subscribe(inbox, (_, bytes) => {
    const reply = parseReply(bytes)
    if (reply !== undefined) onReply(reply)
  })
  const request = (): Buffer => Buffer.from(JSON.stringify(DETAILS[details](connection)))
  const send = (): void => connection.publish(SUBJECT, request(), { reply: inbox })
  const timer = setInterval(send, RESEND_INTERVAL_MS)
  send()
  return {
    [Symbol.dispose](): void {
      clearInterval(timer)
      unsubscribe()
    },
  }
}

/** Returns a server's copy of a log. Looks for the log's id, because other clusters may use the same name. */
export function findLogCopy({ data }: ServerReply, logId: string): z.output<typeof StreamSchema> | undefined {
  return data.account_details
    .flatMap((account) => account.stream_detail)
    .find(({ config }) => parseLogIdentity(config?.metadata).logId === logId)
}

function parseReply(bytes: Uint8Array): ServerReply | undefined {
  try {
    return ServerReplySchema.parse(JSON.parse(Buffer.from(bytes).toString()))
  } catch {
    return undefined // a "no responders" status
  }
}
