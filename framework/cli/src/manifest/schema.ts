import * as z from "zod"

// Every value arrives as the text that was written, so `no` is a zone, and `"4"` a number.

const name = z.string().regex(/^[A-Za-z0-9][\w-]{0,31}$/, "must be 1 to 32 letters, digits, _ and -")
const host = z
  .string()
  .regex(
    /^[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?$|^[0-9A-Fa-f]*(:[0-9A-Fa-f]*){2,7}$/,
    "must be a host name or an address, without a port",
  )
  .toLowerCase()
const namespace = z.string().regex(/^[a-z\d]([a-z\d-]{0,61}[a-z\d])?$/, "must be small letters, digits and -")
const line = z.string().regex(/^[^\p{Cc}]+$/u, "must be one line of text")
const zone = line
  .toLowerCase()
  .describe("What fails together with it: a rack, a building. Default: its host.")

function whole(min: number, max: number): z.ZodType<number> {
  const error = `must be a whole number from ${min} to ${max}`
  return z.preprocess(numberIn, z.int(error).min(min, error).max(max, error))
}

function numberIn(text: unknown): unknown {
  return typeof text === "string" && /^\s*\d[\d_]*\s*$/.test(text) ? Number(text.replaceAll("_", "")) : text
}

const SIZE = /^(\d+(?:\.\d+)?) ?(?:([KMGTkmgt])[Ii]?)?[Bb]?$/
const SIZE_ERROR = "must be a size from 1MiB, such as 50GiB"
/** G, GB, Gi and GiB are all 2^30 bytes. */
const size = z
  .union([z.string().regex(SIZE, SIZE_ERROR), z.int()], SIZE_ERROR)
  .transform((text) => {
    const [, amount, unit = " "] = SIZE.exec(String(text)) ?? []
    return Math.round(Number(amount) * 1024 ** " KMGT".indexOf(unit.toUpperCase()))
  })
  .refine((bytes) => bytes >= 1024 ** 2 && Number.isSafeInteger(bytes), SIZE_ERROR)

const port = whole(1, 65_535)

const server = z.strictObject({
  name,
  host,
  zone: zone.optional(),
  port: port.default(4222).describe("For replicas and callers."),
  routePort: port.default(6222).describe("For the other servers."),
})

const replica = z.strictObject({
  name,
  host,
  zone: zone.optional(),
  healthPort: port.optional().describe("Of /live, /ready and /status."),
})

/** The one source of what a manifest may say: its reader and its JSON Schema are made of this. */
export const ManifestSchema = z.strictObject({
  group: name,
  actors: line.describe("The module that exports `actors`, from the manifest's folder."),
  partitions: whole(1, 256).default(1),
  log: z.strictObject({
    copies: z.preprocess(numberIn, z.literal([1, 3, 5], "must be 1, 3 or 5")).default(3),
    maxBytes: size.prefault("10GiB").describe("Of each partition's log, on each server that has a copy."),
    servers: z.array(server).min(1, "must name a server"),
  }),
  replicas: z.array(replica).min(1, "must name a replica").max(64, "may name 64 replicas at most"),
  data: line.default("/var/lib/lockstep").describe("Each server and each replica has a folder in it."),
  callers: z.array(name).default([]).describe("Each gets a key."),
  keys: line.default("keys").describe("The folder of keys and certificates."),
  tls: z
    .strictObject({
      ca: line.describe("The authority's certificate. `lockstep keys` makes one if there is none."),
    })
    .optional(),
  telemetry: z
    .url({ protocol: /^https?$/, error: "must be an http or https URL" })
    .optional()
    .describe("Where OTLP goes."),
  drainMs: whole(0, 3_600_000).default(10_000).describe("How long a replica that ends waits for commands."),
  kubernetes: z
    .strictObject({ image: line, storage: size.prefault("10Gi"), namespace: namespace.optional() })
    .optional(),
})

/** For editors. */
export function jsonSchema(): z.core.JSONSchema.BaseSchema {
  return {
    title: "A Lockstep manifest",
    ...z.toJSONSchema(ManifestSchema, { io: "input", target: "draft-7" }),
  }
}
