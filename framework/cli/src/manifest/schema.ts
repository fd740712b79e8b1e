import { millisecondsOf } from "@lockstep/actor"
import { isSupportedServerVersion, SERVER_VERSION_MIN } from "@lockstep/nats"
import * as z from "zod"
import { RateLimitsSchema } from "./rate-limits.ts"
import { ExistingClusterSchema } from "./existing-cluster-schema.ts"
import { GatewaySchema } from "./gateway-schema.ts"
import { flag, host, line, localPath, name, parseNumber, port, sizeFrom, wholeNumber } from "./values.ts"
import { EnvSchema, SecretsSchema } from "./variables.ts"

const namespace = z
  .string()
  .regex(/^[a-z\d]([a-z\d-]{0,61}[a-z\d])?$/, "must contain only lowercase letters, digits and -")
const zone = line.toLowerCase().describe("Failure domain, such as a rack or a building. Default: the host.")
const size = sizeFrom(1024 ** 2, "must be a size of at least 1MiB, such as 50GiB")

const server = z.strictObject({
  name,
  host,
  zone: zone.optional(),
  port: port.default(4222).describe("Port that replicas and callers connect to."),
  routePort: port
    .default(6222)
    .describe("Port on which this NATS server accepts cluster connections from the other NATS servers."),
})

const SERVER_IMAGE = `nats:${SERVER_VERSION_MIN}-alpine`

/** The tag must name a full version, so that all servers run the same one. Their probes need Alpine's shell. */
const serverImage = z
  .string()
  .refine(
    (image) =>
      isSupportedServerVersion(
        /^[a-z\d][\w.:/-]*:(\d+\.\d+\.\d+)-alpine[\w.-]*(@sha256:[a-f\d]{64})?$/.exec(image)?.[1] ?? "",
      ),
    `must be an Alpine image of nats-server ${SERVER_VERSION_MIN} or newer, with a tag as in ${SERVER_IMAGE}`,
  )

const replica = z.strictObject({
  name,
  host,
  zone: zone.optional(),
  healthPort: port
    .optional()
    .describe("Port of the /live, /ready and /status endpoints. Further workers use the next ports."),
  workers: wholeNumber(1, 256)
    .optional()
    .describe("Number of replica processes on this host. Needs `voters`. Default: 1."),
})

const GROUP_NAME = /^[A-Za-z0-9][\w-]{0,63}$/
const groupName = z.string().regex(GROUP_NAME)
const GROUP_NAME_ERROR = "must be named with 1 to 64 letters, digits, _ or -"

const DURATION_ERROR = "must be a duration of at least one second, such as 30 days or 12h"
const duration = z
  .union([z.string(), z.int()], DURATION_ERROR)
  .transform((text) => millisecondsOf(parseNumber(text)) ?? 0)
  .refine((ms) => ms >= 1000, DURATION_ERROR)

/** An empty value means the defaults, because deleting the last limit leaves one. */
const messagingLimits = z.preprocess(
  (value) => (value === "" ? {} : value),
  z
    .strictObject({
      classBacklogBytes: size.describe("Backlog of one class at which its callers' commands are refused."),
      partitionBacklogBytes: size.describe(
        "Limit of a partition's backlog, of its timers, and of its open runs.",
      ),
      hops: wholeNumber(1, 1_000_000_000).describe("Longest chain of messages without a delay."),
      perEntry: wholeNumber(1, 1_000_000).describe(
        "Timers, and local messages, that one log entry executes.",
      ),
      windowBatches: wholeNumber(1, 1_000_000).describe("Batches that a channel sends ahead."),
      eventRetentionMs: duration.describe("Age at which events are trimmed, such as 30 days."),
      eventBytes: size.describe("Size of one class's events in a partition at which the oldest are trimmed."),
    })
    .partial(),
)

const LINK_ERROR = "must list two or more different groups, such as [shop, bank]"

/** A flat list of names is one link. An empty value means none, because deleting the last link leaves one. */
const links = z.preprocess(
  (value) => (value === "" ? [] : isListOfNames(value) ? [value] : value),
  z.array(
    z
      .array(
        z.string().regex(GROUP_NAME, "must be a group's name: separate the names with commas"),
        LINK_ERROR,
      )
      .refine((names) => new Set(names).size > 1, LINK_ERROR),
    "must be a list of linked groups, such as [[shop, bank]]",
  ),
)

function isListOfNames(value: unknown): boolean {
  return Array.isArray(value) && value.length > 0 && value.every((item) => typeof item === "string")
}

const groupSettings = z.strictObject({
  partitions: wholeNumber(1, 256).optional().describe("Default: the manifest's `partitions`."),
  voters: wholeNumber(1, 32).optional().describe("Default: the manifest's `voters`."),
  tags: flag.optional().describe("Default: the manifest's `tags`."),
  replicas: z
    .array(name)
    .min(1, "must list at least one replica")
    .optional()
    .describe("Names of the replicas that host this group. Default: all replicas."),
  messaging: messagingLimits.optional().describe("Limits that replace those of the manifest's `messaging`."),
})

/** The manifest format. Both the parser and the JSON Schema are derived from this definition. */
export const ManifestSchema = z.strictObject({
  group: name.describe("Name of the project, and the group of classes that name no group."),
  groups: z
    .record(groupName, groupSettings, {
      error: ({ code }) => (code === "invalid_key" ? GROUP_NAME_ERROR : undefined),
    })
    .default({})
    .describe("Settings of individual groups, by name. A group needs no entry unless its settings differ."),
  links: links
    .default([])
    .describe("Groups whose actors may send messages to each other, as [[shop, bank]]."),
  messaging: messagingLimits
    .optional()
    .describe("Limits of messages, timers and events. Default: `lockstep apply` leaves them as they are."),
  actors: localPath.describe("Path of the module that exports `actors`, relative to the manifest's folder."),
  partitions: wholeNumber(1, 256).default(1),
  voters: wholeNumber(1, 32)
    .optional()
    .describe("Number of replicas that host each partition. Default: all replicas."),
  tags: flag.default(false).describe("Whether keys that start with the same {tag} share a partition."),
  log: z.strictObject({
    copies: z.preprocess(parseNumber, z.literal([1, 3, 5], "must be 1, 3 or 5")).default(3),
    maxBytes: size
      .prefault("10GiB")
      .describe(
        "Maximum size of one partition's log. Each server that stores a copy of the log needs this much disk space for the copy.",
      ),
    servers: z.array(server).min(1, "must list at least one server"),
    image: serverImage.default(SERVER_IMAGE).describe("The servers' image, for Compose and Kubernetes."),
  }),
  replicas: z
    .array(replica)
    .min(1, "must list at least one replica")
    .max(1024, "must list at most 1024 replicas"),
  data: line
    .refine(
      (text) => !text.startsWith("~"),
      "must not start with ~, because the hosts' services have no home: write the full path",
    )
    .default("/var/lib/lockstep")
    .describe("Data directory. Each server and each replica gets a subfolder."),
  callers: z.array(name).default([]).describe("Names of the client applications. Each gets its own key."),
  env: EnvSchema.optional().describe("Environment variables for the classes, as { MAIL_URL: value }."),
  secrets: SecretsSchema.optional().describe(
    "Names of secret environment variables. Each value is in keys/NAME.secret.",
  ),
  rateLimits: RateLimitsSchema,
  gateway: GatewaySchema.optional(),
  keys: localPath.default("keys").describe("Folder that holds the keys and certificates."),
  tls: z
    .strictObject({
      ca: localPath.describe(
        "Path of the CA certificate. `lockstep keys` generates one if it does not exist.",
      ),
    })
    .optional(),
  existingCluster: ExistingClusterSchema.optional(),
  guests: z
    .array(localPath)
    .default([])
    .describe("Other projects that use these servers: paths of their `lockstep permissions --format json`."),
  telemetry: z
    .url({ protocol: /^https?$/, error: "must be an http or https URL" })
    .optional()
    .describe("OTLP endpoint that replicas and gateways export telemetry to."),
  memory: size
    .refine((bytes) => bytes >= 256 * 1024 ** 2, "must be at least 256MiB")
    .optional()
    .describe("Memory of each replica's process, such as 2GiB. The messaging limits are chosen to fit it."),
  drainMs: wholeNumber(0, 3_600_000)
    .default(10_000)
    .describe("How long a stopping replica or gateway waits for running commands, in milliseconds."),
  watchdogCpuMsMax: wholeNumber(0, 3_600_000)
    .optional()
    .describe(
      "The CPU time after which a call counts as stuck, in milliseconds. 0 is no limit. Default: 5000.",
    ),
  backups: z
    .strictObject({
      every: duration.describe("Time between two backups, such as 6h or 1 day."),
      keep: wholeNumber(1, 10_000).default(7).describe("Number of archives to keep."),
      to: line.describe("Folder for the archives. On Kubernetes: the name of a PersistentVolumeClaim."),
    })
    .optional()
    .describe("Set this to take backups on a schedule."),
  kubernetes: z
    .strictObject({ image: line, storage: size.prefault("10Gi"), namespace: namespace.optional() })
    .optional(),
})

/** Returns the manifest's JSON Schema, for completion and validation in editors. */
export function jsonSchema(): z.core.JSONSchema.BaseSchema {
  return {
    title: "A Lockstep manifest",
    ...z.toJSONSchema(ManifestSchema, { io: "input", target: "draft-7" }),
  }
}
