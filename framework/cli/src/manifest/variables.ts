import * as z from "zod"

/** Variables that the rendered files or the replica program set, or depend on. */
const RESERVED =
  /^(LOCKSTEP_(?!(ACCEPT|ACTOR_BYTES_MAX|BACKUP_EVERY_MS|BUILD_ENV|TRACE_KEYS)$).*|NODE_ENV|PATH|POD_INDEX|TZ)$/

/** Variables that tune the process. They must stay changeable after a crash, for example to raise a memory limit. */
const OF_THE_PROCESS = /^(LOCKSTEP_.*|OTEL_.*|NODE_OPTIONS|NODE_EXTRA_CA_CERTS)$/

/** Returns those variables of the manifest's `env` that are part of the build. `LOCKSTEP_BUILD_ENV` can narrow them. */
export function buildVariablesOf({
  env = {},
}: {
  readonly env?: Readonly<Record<string, string>> | undefined
}): Record<string, string> {
  const listed = env["LOCKSTEP_BUILD_ENV"]?.split(",").map((name) => name.trim())
  const isCovered = (name: string): boolean => !OF_THE_PROCESS.test(name) && (listed?.includes(name) ?? true)
  return Object.fromEntries(Object.entries(env).filter(([name]) => isCovered(name)))
}

// These messages never quote the input, which may be a secret in the wrong place.
const variableName = z
  .string("must be the name of a variable. Its value belongs in keys/NAME.secret")
  .regex(/^[A-Za-z_]\w{0,127}$/, "must be the name of a variable, such as MAIL_URL")
  .refine((name) => !RESERVED.test(name), "is a variable that Lockstep sets itself")

/** The manifest's `env`. An empty value means none, because deleting the last variable leaves one. */
export const EnvSchema = z.preprocess(
  (value) => (value === "" ? {} : value),
  z.record(variableName, z.string().regex(/^[^\p{Cc}]*$/u, "must be one line of text"), {
    error: (issue) => (issue.code === "invalid_key" ? issue.issues[0]?.message : undefined),
  }),
)

/** The manifest's `secrets`. */
export const SecretsSchema = z.preprocess(
  (value) => (value === "" ? [] : value),
  z.array(
    variableName,
    "must be a list of names, such as [MAIL_TOKEN]. Each value belongs in keys/NAME.secret",
  ),
)
