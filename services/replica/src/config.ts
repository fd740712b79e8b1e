import { readFileSync } from "node:fs"
import * as Config from "effect/Config"
import * as ConfigProvider from "effect/ConfigProvider"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type { HostOptions } from "lockstep"
import { decodeTextFile } from "./text.ts"

/** A setting is missing or invalid. The message names the setting and is meant for the operator. */
export class WrongSetting extends Error {
  override readonly name = "WrongSetting"
}

/** The parsed settings of the replica program. */
export type ReplicaConfig = Effect.Success<ReturnType<typeof readConfig>>

/**
 * Reads each setting from its LOCKSTEP_… environment variable, falling back to the JSON file named by
 * LOCKSTEP_CONFIG.
 */
export const readConfig = Effect.fnUntraced(function* (env: Environment) {
  const provider = yield* Effect.try({ try: () => settingsOf(env), catch: asWrongSetting })
  const read = <Value>(name: Name, config: Config.Config<Value>): Effect.Effect<Value, WrongSetting> =>
    config.parse(provider).pipe(Effect.catch(() => invalidSetting(name, provider)))
  const optional = <Value>(name: Name, config: Config.Config<Value>) =>
    read(name, Config.option(config)).pipe(Effect.map(Option.getOrUndefined))
  return yield* Effect.all({
    servers: read("SERVERS", commaSeparated("SERVERS")),
    group: read("GROUP", Config.String("GROUP").pipe(Config.withDefault("main"))),
    groups: optional("GROUPS", commaSeparated("GROUPS")),
    replica: read("REPLICA", Config.String("REPLICA")),
    module: read("MODULE", Config.String("MODULE")),
    healthHost: read("HEALTH_HOST", Config.String("HEALTH_HOST").pipe(Config.withDefault("127.0.0.1"))),
    healthPort: read("HEALTH_PORT", Config.schema(Port, "HEALTH_PORT").pipe(Config.withDefault(0))),
    standby: read("STANDBY", Config.Boolean("STANDBY").pipe(Config.withDefault(false))),
    createReplicas: optional("CREATE_REPLICAS", commaSeparated("CREATE_REPLICAS")),
    createCheckpointEveryBatches: optional(
      "CREATE_CHECKPOINT_EVERY_BATCHES",
      Config.Int("CREATE_CHECKPOINT_EVERY_BATCHES"),
    ),
    createCopies: optional("CREATE_COPIES", Config.schema(Copies, "CREATE_COPIES")),
    createPartitions: optional("CREATE_PARTITIONS", Config.Int("CREATE_PARTITIONS")),
    environment: optional("ENVIRONMENT", Config.Literals(["development", "production"], "ENVIRONMENT")),
    accept: read("ACCEPT", Config.Array(Acceptance, "ACCEPT").pipe(Config.withDefault([]))),
    forgetLogs: optional("FORGET_LOGS", commaSeparated("FORGET_LOGS")),
    acceptDataLoss: optional("ACCEPT_DATA_LOSS", commaSeparated("ACCEPT_DATA_LOSS")),
    dataDir: optional("DATA_DIR", Config.String("DATA_DIR")),
    actorBytesMax: optional("ACTOR_BYTES_MAX", Config.Int("ACTOR_BYTES_MAX")),
    truncateMarginEntries: optional(
      "TRUNCATE_MARGIN_ENTRIES",
      Config.schema(Natural, "TRUNCATE_MARGIN_ENTRIES"),
    ),
    drainMs: optional("DRAIN_MS", Config.schema(Natural, "DRAIN_MS")),
    backupEveryMs: optional("BACKUP_EVERY_MS", Config.schema(Natural, "BACKUP_EVERY_MS")),
    watchdogCpuMsMax: optional("WATCHDOG_CPU_MS_MAX", Config.schema(Natural, "WATCHDOG_CPU_MS_MAX")),
    determinism: optional("DETERMINISM", Config.Literals(["guarded", "checked"], "DETERMINISM")),
    build: optional("BUILD", Config.String("BUILD")),
    buildEnv: optional("BUILD_ENV", commaSeparated("BUILD_ENV")),
    traceKeys: optional("TRACE_KEYS", Config.Boolean("TRACE_KEYS")),
    secrets: optional("SECRETS", commaSeparated("SECRETS")),
    secretsDir: optional("SECRETS_DIR", Config.String("SECRETS_DIR")),
    user: optional("USER", Config.String("USER")),
    password: optional("PASSWORD", Config.String("PASSWORD")),
    passwordFile: optional("PASSWORD_FILE", Config.String("PASSWORD_FILE")),
    credsFile: optional("CREDS_FILE", Config.String("CREDS_FILE")),
    jetStreamDomain: optional("JETSTREAM_DOMAIN", Config.String("JETSTREAM_DOMAIN")),
    tls: optional("TLS", Config.Literals(["on", "handshake-first"], "TLS")),
    keyFile: optional("KEY_FILE", Config.String("KEY_FILE")),
    tlsCaFile: optional("TLS_CA_FILE", Config.String("TLS_CA_FILE")),
    tlsCertFile: optional("TLS_CERT_FILE", Config.String("TLS_CERT_FILE")),
    tlsKeyFile: optional("TLS_KEY_FILE", Config.String("TLS_KEY_FILE")),
  })
})

type Environment = Readonly<Record<string, string | undefined>>
type Acceptance = NonNullable<HostOptions["accept"]>[number]

/**
 * The risks that an operator can accept so that the replica starts despite them. The keys are the valid
 * values of the `accept` option of the `host()` function.
 */
const RISKS: Readonly<Record<Acceptance, true>> = {
  "single-copy-log": true,
  "sync-interval": true,
  "unverified-sync-interval": true,
  "old-server": true,
  "other-engine": true,
  "unverified-callers": true,
  "removed-class-data": true,
  "unrecorded-code": true,
}

/**
 * Maps the name of every setting to a description of its valid values. Error messages print that description
 * after the word "Expected".
 */
const SETTINGS = {
  SERVERS: "a comma-separated list of NATS servers, such as nats://127.0.0.1:4222",
  GROUP: "the name of the replica group (default: main)",
  GROUPS:
    "a comma-separated list of the groups that this replica belongs to (default: all groups of its classes)",
  REPLICA: "the name of this replica in its group",
  MODULE: "the path of a JavaScript module that exports `actors`, an array of decorated classes",
  HEALTH_HOST: "the address for the health server to listen on (default: 127.0.0.1)",
  HEALTH_PORT: "a port from 0 to 65535 for the health server (0 picks a free port)",
  STANDBY:
    "true or false: whether this replica may start as a standby, before it is a member of the group. A standby copies the group's state but does not vote until an operator adds the standby to the group",
  CREATE_REPLICAS: "a comma-separated list of replica names, used when creating the group",
  CREATE_CHECKPOINT_EVERY_BATCHES:
    "an integer: the number of batches of calls to execute between two checkpoints (state snapshots). Used only when creating the group",
  CREATE_COPIES: "1, 3 or 5: the number of servers that store each log entry, used when creating the group",
  CREATE_PARTITIONS: "an integer: the number of partitions, used when creating the group",
  ENVIRONMENT:
    '"production", which rejects unsafe settings, or "development" (default: production, unless the server or the group is for development)',
  ACCEPT: `a comma-separated list of risks that you accept, so that the replica starts despite them. Valid values: ${Object.keys(RISKS).join(", ")}`,
  FORGET_LOGS:
    "a comma-separated list of ids of replication logs that are permanently lost. Copy the ids from the `waits` event in this replica's output. The replica then stops using the local state that came from those logs",
  ACCEPT_DATA_LOSS:
    "a comma-separated list of ids, copied from the `disk-lost` event in this replica's output. With this setting, the replica recovers from the loss of its disk without waiting for unreachable replicas. Acknowledged writes may be lost",
  DATA_DIR:
    "the path of the folder in which this replica stores its state (checkpoints and journal). Do not share the folder between replicas",
  ACTOR_BYTES_MAX:
    "an integer: the approximate memory limit, in bytes per partition, for caching actors that are stored on disk in LOCKSTEP_DATA_DIR",
  TRUNCATE_MARGIN_ENTRIES:
    "a non-negative integer: when this replica deletes old log entries, the number of entries to keep from just before the checkpoint",
  DRAIN_MS:
    "a non-negative integer: how long a stopping replica waits for running asynchronous commands to finish, in milliseconds",
  BACKUP_EVERY_MS:
    "a non-negative integer: the time between two scheduled backups, in milliseconds, for the metrics",
  WATCHDOG_CPU_MS_MAX:
    "a non-negative integer: the CPU time that one call may take before the replica ends its process, in milliseconds (default: 5000; 0 for no limit)",
  DETERMINISM:
    '"guarded" or "checked": how strictly commands are checked for nondeterminism. Use the same value on all replicas',
  BUILD:
    "a name for the code version (build) that this replica runs; the default is a hash of the code. Give all replicas that run the same code the same name",
  BUILD_ENV:
    "a comma-separated list of the environment variables that the classes read, which become part of the build",
  TRACE_KEYS:
    "true or false: whether spans, the log and the health endpoints may show the keys (ids) of actors and overwritten values, which can be personal data",
  SECRETS: "a comma-separated list of the environment variables to set from files named NAME.secret",
  SECRETS_DIR:
    "the path of the folder that holds the files of LOCKSTEP_SECRETS (default: the current folder)",
  USER: "the user name for the NATS servers",
  PASSWORD: "the password for the NATS servers",
  PASSWORD_FILE: "the path of a file that contains the password for the NATS servers",
  CREDS_FILE: "the path of the NATS .creds file with which this replica logs in",
  KEY_FILE:
    "the path of this replica's private key file. The key signs messages, and logs in unless a user or a .creds file is set",
  JETSTREAM_DOMAIN: "the name of the JetStream domain that stores the logs",
  TLS: '"on" to require TLS, or "handshake-first" if the servers use handshake_first',
  TLS_CA_FILE: "the path of the PEM file of the CA that signed the servers' certificates",
  TLS_CERT_FILE: "the path of the PEM file of this replica's client certificate, if the servers require one",
  TLS_KEY_FILE: "the path of the PEM file of the client certificate's private key",
}

type Name = keyof typeof SETTINGS

const Acceptance = Schema.Trim.pipe(Schema.decodeTo(Schema.Literals(Object.keys(RISKS) as Array<Acceptance>))) // the keys of RISKS
const Port = Schema.FiniteFromString.check(Schema.isInt(), Schema.isBetween({ minimum: 0, maximum: 65_535 }))
const Natural = Schema.FiniteFromString.check(Schema.isInt(), Schema.isGreaterThanOrEqualTo(0))

const Copies = Schema.FiniteFromString.pipe(Schema.decodeTo(Schema.Literals([1, 3, 5])))

function commaSeparated(name: Name): Config.Config<ReadonlyArray<string>> {
  return Config.Array(Schema.Trim.check(Schema.isNonEmpty()), name)
}

/** Fails with a WrongSetting that gives the setting's current value and what is expected. */
function invalidSetting(
  name: Name,
  provider: ConfigProvider.ConfigProvider,
): Effect.Effect<never, WrongSetting> {
  return Config.String(name)
    .parse(provider)
    .pipe(
      Effect.map((given) => `has the invalid value ${JSON.stringify(given)}. Expected`),
      Effect.orElseSucceed(() => "is not set. Expected"),
      Effect.flatMap((verdict) =>
        Effect.fail(new WrongSetting(`LOCKSTEP_${name} ${verdict} ${SETTINGS[name]}`)),
      ),
    )
}

/** Returns a provider that reads the environment first, then the LOCKSTEP_CONFIG file. */
function settingsOf(env: Environment): ConfigProvider.ConfigProvider {
  for (const name of Object.keys(SETTINGS))
    if (env[`LOCKSTEP_${name}`]?.includes(REPLACEMENT_CHARACTER) === true)
      throw new WrongSetting(
        `LOCKSTEP_${name} is not valid UTF-8. Set the variable again from a file or terminal that uses UTF-8.`,
      )
  const fromEnv = ConfigProvider.fromEnvRecord({ ...env }).pipe(ConfigProvider.nested("LOCKSTEP"))
  const file = env["LOCKSTEP_CONFIG"] ?? ""
  return file === "" ? fromEnv : fromEnv.pipe(ConfigProvider.orElse(fromFile(file)))
}

/** Node substitutes this character for invalid UTF-8 in environment variables. */
const REPLACEMENT_CHARACTER = "\uFFFD"

/** Reads a JSON file with the settings in camel case: `{ "servers": ["…"], "healthPort": 8080 }`. */
function fromFile(file: string): ConfigProvider.ConfigProvider {
  const settings = readSettings(file)
  if (typeof settings !== "object" || settings === null || Array.isArray(settings))
    throw new WrongSetting(`Config file ${file} (LOCKSTEP_CONFIG) must contain a JSON object of settings.`)
  const known = new Map(Object.keys(SETTINGS).map((name) => [camelCase(name), name]))
  const values = Object.entries(settings).map(([key, value]) => {
    const name = known.get(key)
    if (name === undefined)
      throw new WrongSetting(
        `Config file ${file} has an unknown setting ${JSON.stringify(key)}. Valid settings: ${[...known.keys()].join(", ")}`,
      )
    const items: ReadonlyArray<unknown> = Array.isArray(value) ? value : [value]
    if (!items.every((item) => ["string", "number", "boolean"].includes(typeof item)))
      throw new WrongSetting(
        `Setting ${key} in config file ${file} must be a string, a number, a boolean or an array of these.`,
      )
    return [name, items.join(",")]
  })
  return ConfigProvider.fromUnknown(Object.fromEntries(values))
}

function readSettings(file: string): unknown {
  let bytes: Buffer
  try {
    bytes = readFileSync(file)
  } catch (cause) {
    throw new WrongSetting(`Cannot read config file ${file} (LOCKSTEP_CONFIG): ${messageOf(cause)}`)
  }
  const text = decodeTextFile(bytes)
  if (text === undefined)
    throw new WrongSetting(
      `Config file ${file} (LOCKSTEP_CONFIG) is neither UTF-8 nor UTF-16. Save it as UTF-8.`,
    )
  try {
    return JSON.parse(text)
  } catch (cause) {
    throw new WrongSetting(`Config file ${file} (LOCKSTEP_CONFIG) is not valid JSON: ${messageOf(cause)}`)
  }
}

/** Converts a setting's name to its key in the config file: HEALTH_PORT becomes healthPort. */
function camelCase(name: string): string {
  return name.toLowerCase().replaceAll(/_[a-z]/g, (letter) => letter.slice(1).toUpperCase())
}

function asWrongSetting(cause: unknown): WrongSetting {
  return cause instanceof WrongSetting ? cause : new WrongSetting(messageOf(cause))
}

function messageOf(cause: unknown): string {
  return cause instanceof Error ? cause.message : String(cause)
}
